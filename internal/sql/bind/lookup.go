package bind

import "ringside/internal/pgcatalog"

// Placement says where the rows of a relation are.
type Placement uint8

// The placements of relations.
const (
	PlacedHome      Placement = iota // a table, view or materialized view whose rows are all on the home shard
	PlacedSharded                    // a sharded table or one of its partitions
	PlacedReference                  // a reference table, one of its partitions, or a view of such tables alone
	PlacedDependent                  // it reaches a sharded table by its definition, rules, policies or children
	PlacedCatalog                    // in pg_catalog or information_schema
	PlacedOther                      // a sequence, an index, or a relation in pg_temp
)

// Relation describes a relation. It is shared: read only.
type Relation struct {
	*pgcatalog.Relation // never nil, but empty for a system catalog that is named with its schema
	Placement           Placement

	// These are set for PlacedSharded only.
	Root   string // schema.table of the sharded table that it is, or is a partition of
	Column string // the shard key
	// CrossUnique are the unique indexes and constraints for which rows with different shard keys can conflict.
	CrossUnique []*pgcatalog.Relation
	Keyed       []string // the columns that any of its unique indexes uses

	// Table is the sharded table that it is, is an index of, or is the first to reach by its definition. Otherwise nil.
	Table *Table
	// RunsCode says that reading it may call functions, by its definition or its policies.
	RunsCode bool
	// Copied says that it is, or is becoming, a reference table: a write must reach every copy.
	Copied bool

	key keyType
}

// noRow stands for the row of a relation that no catalog has told of.
var noRow = &pgcatalog.Relation{}

// Lookup returns what a name stands for. schema is empty if the name is not qualified. A session's temporary
// relations are unknown, unless they are named with pg_temp.
func (s *Schema) Lookup(path []string, schema, name string) (Relation, bool) {
	r := s.relation(path, schema, name)
	if r == nil {
		return Relation{Relation: noRow}, false
	}
	out := Relation{Relation: r.row, Placement: PlacedOther, Table: r.table, Copied: r.copied,
		RunsCode: r.row != nil && runsCode(r.row)}
	if r.row == nil {
		out.Relation = noRow
	}
	switch r.kind {
	case homeRelation, materializedRelation:
		out.Placement = PlacedHome
	case referenceRelation:
		out.Placement = PlacedReference
	case dependentRelation:
		out.Placement = PlacedDependent
	case catalogRelation:
		out.Placement = PlacedCatalog
	case shardedRelation:
		t := r.table
		out.Placement, out.Root, out.Column, out.key = PlacedSharded, t.Name, t.Column, t.key
		out.CrossUnique, out.Keyed = r.crossUnique, r.keyed
	}
	return out, true
}

// Sharded reports whether there are sharded or reference tables. Otherwise the schema has no catalog.
func (s *Schema) Sharded() bool { return s.sharded }

// ByOID returns the relation that has an OID on the home shard, or nil.
func (s *Schema) ByOID(oid uint32) *pgcatalog.Relation { return s.rows[oid] }

// Children returns the partitions of a table, or the tables that inherit from it.
func (s *Schema) Children(table *pgcatalog.Relation) (children []*pgcatalog.Relation) {
	if r := s.relationByOID(table.OID); r != nil {
		for _, child := range r.children {
			children = append(children, child.row)
		}
	}
	return children
}

// SameKey reports whether rows of two sharded relations are on one shard if their shard keys are equal.
func (r Relation) SameKey(other Relation) bool { return r.key.joins(other.key) }

// TextKey reports whether the shard key is text. It is then co-located with any other key that is cast to text.
func (r Relation) TextKey() bool { return r.key.isText() }

// Function describes all functions that a name may stand for, whatever their arguments. It is shared: read only.
type Function struct {
	Overloads []*pgcatalog.Function // one for all that are built in
	Table     *Table                // a sharded table that one of them may use, or nil
	Queries   bool                  // it runs queries that it is given as text or by name
	// Home says why it must run on the home shard; empty: any shard will do.
	Home string
	// MayUseHome says that one of them may use a relation, dynamic SQL or other state of the home shard.
	MayUseHome bool
}

// Function returns what the name of a function may stand for. schema is empty if the name is not qualified.
func (s *Schema) Function(path []string, schema, name string) (Function, bool) {
	f, known := s.function(path, schema, name)
	b := BuiltinOf(Name{schema, name})
	out := Function{Overloads: f.overloads, Queries: b.Queries, Home: b.Home, Table: f.table, MayUseHome: f.mayUseHome(b)}
	if out.Home == "" && out.MayUseHome {
		out.Home = "the function " + name + " may use home tables"
	}
	return out, known
}
