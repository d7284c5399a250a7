package doctor

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/rehearsal"
	"ringside/sidecar/admin"
)

// schema is what layouts of a database are made from. Its methods are pure.
type schema struct {
	tables []*table
	values map[uint32]map[string]float64 // see database
	bytes  map[*table]float64            // with their partitions
	total  float64                       // of bytes
	// placed has the tables that an operator has sharded, with their columns, or made reference tables. They stay so.
	placed map[*table]string
}

func (f *facts) schemaOf(db *database) *schema {
	s := &schema{tables: db.tables(), values: db.values, bytes: map[*table]float64{}, placed: map[*table]string{}}
	recorded := rehearsal.LayoutOf(f.topology)
	for _, t := range s.tables {
		for _, part := range t.Tree() {
			s.bytes[t] += db.contents.bytes[part.OID]
		}
		s.total += s.bytes[t]
		// A keyspace records its table as sharded too, but gives it no guard.
		column, has := recorded[t.Plain()]
		if has && (column == "" || t.HasGuard || f.topology.Table(t.Plain()).Step != "") {
			s.placed[t] = column
		}
	}
	return s
}

// wish overrules where a table would be by its columns.
type wish uint8

const (
	stayHome wish = iota + 1 // unless a foreign key makes it a reference table
	beCopied
)

// layout is one way to spread the tables of a database.
type layout struct {
	*schema
	columns []columnOf // that hold the shard key
	wishes  map[*table]wish

	sharded   map[*table]string // the shard column
	reference map[*table]bool   // those that are wished, and what they and the sharded tables refer to, directly or not
	blocking  map[*table]bool   // tables without the shard key that refer to a sharded one
	unfit     map[*table]string // why a table that has one of the columns cannot be sharded by it

	keys      float64          // the values of the shard key in the tables that refer to it, as far as statistics tell
	size      float64          // the bytes of the sharded tables
	extends   bool             // a placed table is sharded by one of the columns
	rehearsal *admin.Rehearsal // nil until it is made
}

const (
	// blockingCost is how many sharded tables make up for one that must be changed first.
	blockingCost = 2
	// largeShare is the share of all bytes from which a table or a layout is large.
	largeShare = 0.05
)

// candidates returns a layout for each key that two tables share, with the one that the schema suggests first. If
// tables are sharded already, one candidate adds none.
func (s *schema) candidates() (all []*layout) {
	asItIs := s.layOut(nil, nil)
	for _, columns := range sharedKeys(s.tables) {
		l := s.layOut(columns, nil)
		asItIs.extends = asItIs.extends || l.extends
		if added := len(l.sharded) - len(asItIs.sharded); added > 1 || added == 1 && l.extends {
			all = append(all, l)
		}
	}
	if len(asItIs.sharded) > 0 {
		all = append(all, asItIs)
	}
	slices.SortStableFunc(all, func(a, b *layout) int { return b.compare(a) })
	return all
}

// compare prefers the key that is in use, then a layout with data to one of nearly empty tables, and then the one that
// shards more tables. Of equals it takes the one whose key has more values, since those spread better, or else the
// larger one, which needs no statistics.
func (l *layout) compare(o *layout) int {
	rank := func(l *layout) (n int) {
		if l.extends {
			n += 2
		}
		if l.isLarge(l.size) {
			n++
		}
		return n
	}
	score := func(l *layout) int { return len(l.sharded) - blockingCost*len(l.blocking) }
	return cmp.Or(cmp.Compare(rank(l), rank(o)), cmp.Compare(score(l), score(o)), cmp.Compare(l.keys, o.keys),
		cmp.Compare(l.size, o.size), cmp.Compare(len(o.reference), len(l.reference)))
}

func (s *schema) isLarge(bytes float64) bool { return bytes > 0 && bytes >= largeShare*s.total }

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

// layOut shards each table that can be by one of these columns, unless it is placed or has a wish. Of several columns,
// it takes the one with the commonest name.
func (s *schema) layOut(columns []columnOf, wishes map[*table]wish) *layout {
	l := &layout{
		schema: s, columns: columns, wishes: wishes,
		sharded: map[*table]string{}, reference: map[*table]bool{}, blocking: map[*table]bool{}, unfit: map[*table]string{},
	}
	uses := map[string]int{}
	for _, c := range columns {
		uses[c.name]++
	}
	for _, c := range columns {
		t := c.table
		chosen, has := l.sharded[t]
		switch column, placed := s.placed[t]; {
		case placed:
			l.extends = l.extends || column == c.name
		case whyUnfit(c) != "":
			l.unfit[t] = whyUnfit(c)
		case wishes[t] == 0 && (!has || uses[chosen] < uses[c.name]):
			if l.sharded[t] = c.name; !slices.Equal(t.PrimaryKey().Columns, []string{c.name}) {
				l.keys = max(l.keys, s.values[t.OID][c.name])
			}
		}
	}
	for _, t := range s.tables {
		if column, placed := s.placed[t]; column != "" {
			l.sharded[t] = column
		} else if placed || wishes[t] == beCopied {
			l.reference[t] = true
		}
		if l.shards(t) {
			l.size += s.bytes[t]
		}
	}
	due := slices.AppendSeq(slices.Collect(maps.Keys(l.sharded)), maps.Keys(l.reference))
	for ; len(due) > 0; due = due[1:] {
		for _, k := range foreignKeysOf(due[0]) {
			if to := k.To.Root(); !l.shards(to) && !l.reference[to] {
				l.reference[to], due = true, append(due, to)
			}
		}
	}
	refersToSharded := func(k *pgcatalog.ForeignKey) bool { return l.shards(k.To.Root()) }
	for _, t := range s.tables {
		if !l.shards(t) && slices.ContainsFunc(foreignKeysOf(t), refersToSharded) {
			l.blocking[t] = true
		}
	}
	return l
}

// whyUnfit says why a table cannot be sharded by a column; it is empty if it can.
func whyUnfit(c columnOf) string {
	switch column := c.table.Column(c.name); {
	case !check.Placeable(column):
		return "its " + column.Quoted + " cannot be a shard key"
	case !column.NotNull:
		return "its " + column.Quoted + " allows NULL"
	case len(c.table.PrimaryKey().Columns) == 0:
		return "it has no primary key"
	case len(check.EndInheritance(c.table)) > 0:
		return "it takes part in inheritance"
	case c.table.HasDot():
		return pgcatalog.DotReason
	}
	return ""
}

// whyLeftOut says why a table that is large or has the shard key is not sharded; it is empty for any other.
func (l *layout) whyLeftOut(t *table) string {
	_, placed := l.placed[t]
	hasKey := slices.ContainsFunc(l.columns, func(c columnOf) bool { return c.table == t && whyUnfit(c) == "" })
	switch {
	case placed, l.shards(t):
	case hasKey:
		return "the recorded statements cost less without sharding it"
	case l.unfit[t] != "":
		return l.unfit[t]
	case l.isLarge(l.bytes[t]):
		return "it has no column with the shard key"
	}
	return ""
}

// foreignKeysOf returns the foreign keys from a table and from its partitions.
func foreignKeysOf(t *table) []*pgcatalog.ForeignKey {
	return each.FlatMap(t.Tree(), func(part *pgcatalog.Table) []*pgcatalog.ForeignKey { return part.ForeignKeys })
}

// shards reports whether the layout shards a table. l may be nil.
func (l *layout) shards(t *table) bool { return l != nil && l.sharded[t] != "" }

// copies reports whether the layout makes a table a reference table. l may be nil.
func (l *layout) copies(t *table) bool { return l != nil && l.reference[t] }
