package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ringside/ring"
	"ringside/shard/keyspace"
)

// TableKind says where the rows of a table are.
type TableKind string

// The kinds of tables.
const (
	HomeTable      TableKind = "home"      // all on the home shard
	ShardedTable   TableKind = "sharded"   // by the vnode of one column
	ReferenceTable TableKind = "reference" // all on the home shard, and a copy of them on every other shard
)

// OnHome reports whether the home shard has all rows of such a table, so that keyspaces read them there.
func (k TableKind) OnHome() bool { return k == HomeTable || k == ReferenceTable }

// TableStep is how far a change of a table has come. The empty step means that none is under way.
type TableStep string

// The steps of sharding a table, in their order. A table whose rows are all in place is done after TablePreparing.
const (
	TablePreparing  TableStep = "preparing"  // the shards build the index and add the guard
	TableCopying    TableStep = "copying"    // the home shard's rows go to their owners, which have not committed them
	TableCommitting TableStep = "committing" // the owners commit them; from here on the change cannot be cancelled
	TableSwitching  TableStep = "switching"  // reads go to the owners; writes wait until none can go to the home shard
	TableCleaning   TableStep = "cleaning"   // the home shard deletes the rows that it has given away
)

// The steps that take the guard and the index off a table.
const (
	TableCancelling TableStep = "cancelling" // the table keeps its kind
	TableDetaching  TableStep = "detaching"  // the table becomes a home table
)

// The steps of reference tables. Tables that have the same step and the same Begun go through it together.
const (
	TableReplicating TableStep = "replicating" // every shard gets its copy, or has it repaired
	TableReleasing   TableStep = "releasing"   // it is a home table again, and the other shards delete their copies
)

// Table is what the cluster has recorded of one table. A record is never deleted, because its flush generation must
// not go back.
type Table struct {
	Name string `json:"name"` // schema.table, unquoted
	// Visible says that keyspaces may leave the schema out.
	Visible bool      `json:"visible,omitempty"`
	Kind    TableKind `json:"kind"`
	Column  string    `json:"column,omitempty"` // that it is sharded by, or is being sharded by
	// Flush is the epoch in which it was last flushed. It is never 0 in a home table or a reference table.
	Flush uint64 `json:"flush,omitempty"`

	Step  TableStep `json:"step,omitempty"`
	Begun uint64    `json:"begun,omitempty"` // the epoch in which the last change began, which identifies it
	// Guarded says that the table had its guard before the change, so that cancelling must leave it. In
	// TableReleasing it says that the table was a reference table.
	Guarded bool   `json:"guarded,omitempty"`
	Failure string `json:"failure,omitempty"` // why the last change was called off
	// Gone says that a migration has dropped or renamed the table. The record only keeps the flush generation for a
	// later table of that name, and is of the kind HomeTable. Only format 3 has such records.
	Gone bool `json:"gone,omitempty"`
}

// MayHaveCopies reports whether a write of the table must look for copies on other shards. Reads may use them only if
// its Kind is ReferenceTable.
func (t Table) MayHaveCopies() bool {
	return t.Kind == ReferenceTable || t.Step == TableReplicating || t.Step == TableReleasing
}

// Home returns the name of the home shard, which has the rows of every table that is not sharded. It is empty in a
// cluster without shards.
func (t *Topology) Home() string {
	if t.home == ring.None {
		return ""
	}
	return t.Shards[t.home].Name
}

// HomeOwnsAll reports whether no row of a sharded table belongs on another shard than the home shard.
func (t *Topology) HomeOwnsAll() bool { return t.homeOwnsAll }

// Tables returns the recorded tables, sorted by name. The slice is shared: read only.
func (t *Topology) Tables() []Table { return t.content.Tables }

// Table returns the record of a table, named with its schema or as a keyspace may name it; nil if there is none, or it
// is Gone. It is shared: read only.
func (t *Topology) Table(name string) *Table { return t.tables[name] }

// References returns the names of the reference tables, sorted.
func (t *Topology) References() (names []string) {
	for _, table := range t.content.Tables {
		if table.Kind == ReferenceTable {
			names = append(names, table.Name)
		}
	}
	return names
}

// ChangingTable returns the table whose change began first among those under way, or nil.
func (t *Topology) ChangingTable() *Table {
	var first *Table
	for i := range t.content.Tables {
		if table := &t.content.Tables[i]; table.Step != "" && (first == nil || table.Begun < first.Begun) {
			first = table
		}
	}
	return first
}

// Misplaces returns an error if ks would look for its rows on other shards than those that have them.
func (t *Topology) Misplaces(ks *keyspace.Keyspace) error {
	table := t.tables[ks.Table]
	if table == nil || table.Kind != ShardedTable || table.Column == ks.ShardBy || t.homeOwnsAll {
		return nil
	}
	return fmt.Errorf("table %s is sharded by %s, and keyspace %s looks for rows by %s: its pattern must have the "+
		"field %[2]s, and its shard_by must name it", table.Name, table.Column, ks.Name, ks.ShardBy)
}

// SetTables adds or replaces records. A table that changes its kind is flushed, since its entries get other names or
// other writers. So is a table that reaches TableSwitching, whose rows may be cached as absent.
func SetTables(t *Topology, tables ...Table) (*Topology, error) {
	if err := t.RecordsTables(); err != nil {
		return nil, err
	}
	return t.next(func(next *Content) {
		for _, table := range tables {
			next.setTable(table)
		}
	})
}

// RecordsTables returns a *Refusal if the cluster's format has no place for tables.
func (t *Topology) RecordsTables() error { return t.needsFormat2("recording where a table's rows are") }

// WithTables returns a topology that is not stored yet with these records, in the same epoch.
func WithTables(t *Topology, tables []Table) (*Topology, error) {
	c := t.Content()
	for _, table := range tables {
		c.setTable(table)
	}
	return newBeside(c, t)
}

// WithHome returns the topology that Upgrade has made with the named home shard, in the same epoch.
func WithHome(t *Topology, name string) (*Topology, error) {
	c := t.Content()
	c.Home = name
	return newBeside(c, t)
}

func (c *Content) setTable(table Table) {
	at, found := slices.BinarySearchFunc(c.Tables, table.Name, func(other Table, name string) int {
		return strings.Compare(other.Name, name)
	})
	if !found {
		c.Tables = slices.Insert(c.Tables, at, Table{Kind: ShardedTable}) // how rows were routed without a record
	}
	was := c.Tables[at]
	if table.Flush = was.Flush; table.Kind != was.Kind || table.Step == TableSwitching && was.Step != TableSwitching {
		table.Flush = c.Epoch
	}
	c.Tables[at] = table
}

func (c *Content) flushHomeTables() {
	for i := range c.Tables {
		if c.Tables[i].Kind.OnHome() {
			c.Tables[i].Flush = c.Epoch
		}
	}
}

func (c *Content) checkTables(shards map[string]bool) error {
	if c.Home != "" && !shards[c.Home] {
		return fmt.Errorf("the home shard %q is unknown", c.Home)
	}
	for _, table := range c.Tables {
		switch {
		case !table.Kind.OnHome() && table.Kind != ShardedTable:
			return fmt.Errorf("table %s is of the unknown kind %q", table.Name, table.Kind)
		case table.Kind.OnHome() && table.Flush == 0:
			return fmt.Errorf("%s table %s has no flush generation", table.Kind, table.Name)
		}
	}
	return nil
}

func (t *Topology) indexTables() {
	if t.home = ring.None; len(t.Shards) > 0 {
		t.home = uint16(t.ShardIndex(cmp.Or(t.content.Home, t.Shards[0].Name)))
	}
	t.homeOwnsAll = !slices.ContainsFunc(t.shardOf, func(i uint16) bool { return i != t.home }) &&
		!slices.ContainsFunc(t.Overrides, func(o Override) bool { return o.Shard != t.Home() })
	t.tables = map[string]*Table{}
	for i := range t.content.Tables {
		table := &t.content.Tables[i]
		if table.Gone {
			continue
		}
		t.tables[table.Name] = table
		if _, bare, _ := strings.CutLast(table.Name, "."); table.Visible { // a release took schemas with a dot
			t.tables[bare] = table
		}
	}
	for name, table := range t.tables {
		if table.Flush == 0 {
			continue
		}
		if t.exceptional == nil {
			t.exceptional = map[string]*Table{}
		}
		t.exceptional[name] = table
	}
}
