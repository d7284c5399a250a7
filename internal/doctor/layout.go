package doctor

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// layout is one way to spread the tables of a database. Tables are by oid.
type layout struct {
	sharded   map[uint32]string // the shard column
	reference map[uint32]bool   // what the sharded tables refer to, directly or not
	blocking  map[uint32]bool   // tables without the shard key that refer to a sharded one
	values    float64           // of the shard key in the tables that refer to it, as far as statistics tell
}

// blockingCost is how many sharded tables make up for one that must be changed first.
const blockingCost = 2

// chooseLayout returns the layout that shards most tables together; nil if no two tables share a key. Of equals it
// takes the one whose key has more values, since those spread better. Pure.
func chooseLayout(tables []table) *layout {
	roots := map[uint32]*table{}
	for i := range tables {
		if t := &tables[i]; t.Root == t.OID {
			roots[t.OID] = t
		}
	}
	var best *layout
	for _, columns := range sharedKeys(tables, roots) {
		if l := layOut(roots, columns); len(l.sharded) > 1 && (best == nil || l.compare(best) > 0) {
			best = l
		}
	}
	return best
}

func (l *layout) compare(o *layout) int {
	score := func(l *layout) int { return len(l.sharded) - blockingCost*len(l.blocking) }
	return cmp.Or(cmp.Compare(score(l), score(o)), cmp.Compare(l.values, o.values),
		cmp.Compare(len(o.reference), len(l.reference)))
}

// columnOf names a column of a table.
type columnOf struct {
	table uint32
	name  string
}

// sharedKeys groups the columns that hold the same values: those that foreign keys join, and with them the columns
// named like tenant_id that are in no foreign key. Groups and their columns are in the order of the tables.
func sharedKeys(tables []table, roots map[uint32]*table) (groups [][]columnOf) {
	parent := map[columnOf]columnOf{} // a disjoint-set forest
	find := func(c columnOf) columnOf {
		for {
			next, ok := parent[c]
			if !ok || next == c {
				parent[c] = c
				return c
			}
			c = next
		}
	}
	var all []columnOf
	for _, t := range tables {
		if roots[t.OID] == nil {
			continue
		}
		for _, c := range t.Columns {
			all = append(all, columnOf{t.OID, c.Name})
		}
		for _, k := range t.Foreign {
			for i := range k.Columns {
				if from, to := find(columnOf{t.OID, k.Columns[i]}), find(columnOf{k.To, k.Referred[i]}); k.To != t.OID {
					parent[from] = to
				}
			}
		}
	}
	named := map[string]columnOf{}
	for _, c := range slices.Backward(all) {
		if _, joined := parent[c]; joined {
			named[c.name] = c
		}
	}
	at := map[columnOf]int{}
	for _, c := range all {
		if _, joined := parent[c]; !joined {
			if !strings.HasSuffix(c.name, "_id") {
				continue
			}
			named[c.name] = cmp.Or(named[c.name], c)
			parent[c] = find(named[c.name])
		}
		root := find(c)
		if _, known := at[root]; !known {
			at[root], groups = len(groups), append(groups, nil)
		}
		groups[at[root]] = append(groups[at[root]], c)
	}
	return groups
}

// layOut shards each table that can be by one of these columns. Of several, it takes the one with the commonest name.
func layOut(roots map[uint32]*table, columns []columnOf) *layout {
	l := &layout{sharded: map[uint32]string{}, reference: map[uint32]bool{}, blocking: map[uint32]bool{}}
	uses := map[string]int{}
	for _, c := range columns {
		uses[c.name]++
	}
	for _, c := range columns {
		t := roots[c.table]
		col, _ := t.column(c.name)
		chosen, has := l.sharded[t.OID]
		fit := col.Placeable && col.NotNull && len(t.Key) > 0 && len(t.Inherits) == 0
		if !fit || has && uses[chosen] >= uses[c.name] {
			continue
		}
		l.sharded[t.OID] = c.name
		if !slices.Equal(t.Key, []string{c.name}) {
			l.values = max(l.values, col.Values)
		}
	}
	for due := slices.Collect(maps.Keys(l.sharded)); len(due) > 0; due = due[1:] {
		for _, k := range roots[due[0]].Foreign {
			if roots[k.To] != nil && !l.shards(k.To) && !l.reference[k.To] {
				l.reference[k.To], due = true, append(due, k.To)
			}
		}
	}
	for oid, t := range roots {
		if !l.shards(oid) && slices.ContainsFunc(t.Foreign, func(k foreignKey) bool { return l.shards(k.To) }) {
			l.blocking[oid] = true
		}
	}
	return l
}

// shards reports whether the layout shards a table. l may be nil.
func (l *layout) shards(oid uint32) bool { return l != nil && l.sharded[oid] != "" }

// keeps reports whether the layout shards a table so that its foreign key to another one holds. l may be nil.
func (l *layout) keeps(from, to uint32) bool {
	return l.shards(from) && (l.shards(to) || l.reference[to])
}
