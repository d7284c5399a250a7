package doctor

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"ringside/internal/check"
	"ringside/internal/pgcatalog"
)

// layout is one way to spread the tables of a database.
type layout struct {
	sharded   map[*table]string // the shard column
	reference map[*table]bool   // what the sharded tables refer to, directly or not
	blocking  map[*table]bool   // tables without the shard key that refer to a sharded one
	values    float64           // of the shard key in the tables that refer to it, as far as statistics tell
}

// blockingCost is how many sharded tables make up for one that must be changed first.
const blockingCost = 2

// chooseLayout returns the layout that shards most tables together; nil if no two tables share a key. Of equals it
// takes the one whose key has more values, since those spread better. Pure.
func chooseLayout(tables []*table, values map[uint32]map[string]float64) *layout {
	var best *layout
	for _, columns := range sharedKeys(tables) {
		if l := layOut(tables, values, columns); len(l.sharded) > 1 && (best == nil || l.compare(best) > 0) {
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
	table *table
	name  string
}

// sharedKeys groups the columns that hold the same values: those that foreign keys join, and with them the columns
// named like tenant_id that are in no foreign key. Groups and their columns are in the order of the tables.
func sharedKeys(tables []*table) (groups [][]columnOf) {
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
		for _, c := range t.Columns {
			all = append(all, columnOf{t, c.Name})
		}
		for _, k := range foreignKeysOf(t) {
			for i := range k.Columns {
				if from, to := find(columnOf{t, k.Columns[i]}), find(columnOf{k.To.Root(), k.Referred[i]}); k.To.Root() != t {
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
func layOut(tables []*table, values map[uint32]map[string]float64, columns []columnOf) *layout {
	l := &layout{sharded: map[*table]string{}, reference: map[*table]bool{}, blocking: map[*table]bool{}}
	uses := map[string]int{}
	for _, c := range columns {
		uses[c.name]++
	}
	for _, c := range columns {
		t, col, key := c.table, c.table.Column(c.name), c.table.PrimaryKey().Columns
		chosen, has := l.sharded[t]
		fit := check.Placeable(col) && col.NotNull && len(key) > 0 && len(check.EndInheritance(t)) == 0
		if !fit || has && uses[chosen] >= uses[c.name] {
			continue
		}
		l.sharded[t] = c.name
		if !slices.Equal(key, []string{c.name}) {
			l.values = max(l.values, values[t.OID][c.name])
		}
	}
	for due := slices.Collect(maps.Keys(l.sharded)); len(due) > 0; due = due[1:] {
		for _, k := range foreignKeysOf(due[0]) {
			if to := k.To.Root(); !l.shards(to) && !l.reference[to] {
				l.reference[to], due = true, append(due, to)
			}
		}
	}
	refersToSharded := func(k *pgcatalog.ForeignKey) bool { return l.shards(k.To.Root()) }
	for _, t := range tables {
		if !l.shards(t) && slices.ContainsFunc(foreignKeysOf(t), refersToSharded) {
			l.blocking[t] = true
		}
	}
	return l
}

// foreignKeysOf returns the foreign keys from a table and from its partitions.
func foreignKeysOf(t *table) (keys []*pgcatalog.ForeignKey) {
	for _, part := range t.Tree() {
		keys = append(keys, part.ForeignKeys...)
	}
	return keys
}

// shards reports whether the layout shards a table. l may be nil.
func (l *layout) shards(t *table) bool { return l != nil && l.sharded[t] != "" }

// keeps reports whether the layout shards a table so that its foreign key to another one holds. l may be nil.
func (l *layout) keeps(from, to *table) bool {
	return l.shards(from) && (l.shards(to) || l.reference[to])
}
