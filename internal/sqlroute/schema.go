package sqlroute

import (
	"slices"
	"strings"
)

// Schema tells what the names in a statement stand for. It is immutable.
type Schema struct {
	sharded   bool
	relations map[objectName]*relation
	functions map[objectName]function
}

type objectName struct{ schema, name string }

// relation is what routing needs to know of a table, view, index or sequence.
type relation struct {
	kind relationKind
	// table is the sharded table that the relation is (shardedRelation), is an index of (indexRelation), or is the
	// first to be reached from it (dependentRelation). Otherwise it is nil.
	table *shardedTable
	// columns are those of a shardedRelation in their order, which for a partition may not be that of its root.
	columns []string
}

type relationKind uint8

const (
	homeRelation      relationKind = iota // a table or view whose rows are all on the home shard
	shardedRelation                       // a sharded table or one of its partitions
	dependentRelation                     // a view, or a table with rules or children, that reaches a sharded table
	catalogRelation                       // in pg_catalog or information_schema
	sequenceRelation
	indexRelation
	temporaryRelation // named with the schema pg_temp
)

// shardedTable is shared by a sharded table and its partitions.
type shardedTable struct {
	ShardedTable
	key keyType // of Column
}

// function is what routing needs to know of all functions that a name may stand for, whatever their arguments.
type function struct {
	builtIn bool          // one of them is in pg_catalog or information_schema
	user    bool          // one of them is not
	table   *shardedTable // a sharded table that one of them may reach, or nil
}

var (
	anyHomeRelation      = &relation{kind: homeRelation}
	anyCatalogRelation   = &relation{kind: catalogRelation}
	anyTemporaryRelation = &relation{kind: temporaryRelation}
)

// NewSchema returns the schema of a catalog. Without sharded tables it needs no catalog, and knows every name.
func NewSchema(c Catalog, sharded []ShardedTable) *Schema {
	return &Schema{sharded: len(sharded) > 0}
}

// relation returns what a name stands for, or nil if it is unknown. schema is empty if the name is not qualified.
func (s *Schema) relation(path []string, schema, name string) *relation {
	switch {
	case isTemporarySchema(schema):
		return anyTemporaryRelation
	case isSystemSchema(schema), !s.sharded && schema == "" && strings.HasPrefix(name, "pg_"):
		return anyCatalogRelation
	case !s.sharded:
		return anyHomeRelation
	case schema != "":
		return s.relations[objectName{schema, name}]
	}
	if r := s.relations[objectName{"pg_catalog", name}]; r != nil && !slices.Contains(path, "pg_catalog") {
		return r
	}
	for _, schema := range path {
		if r := s.relations[objectName{schema, name}]; r != nil {
			return r
		}
	}
	return nil
}

// function returns what a name may stand for. The arguments decide among the functions of all schemas on the path, so
// it merges them. Without sharded tables every name is known, and is neither built in nor a user's.
func (s *Schema) function(path []string, schema, name string) (f function, known bool) {
	switch {
	case !s.sharded:
		return function{}, true
	case isTemporarySchema(schema):
		return function{user: true}, true
	case schema != "":
		f, known = s.functions[objectName{schema, name}]
		return f, known
	}
	f = s.functions[objectName{"pg_catalog", name}]
	for _, schema := range path {
		f = f.merge(s.functions[objectName{schema, name}])
	}
	return f, f.builtIn || f.user
}

func (f function) merge(g function) function {
	if f.table == nil || g.table != nil && g.table.Switching {
		f.table = g.table
	}
	return function{builtIn: f.builtIn || g.builtIn, user: f.user || g.user, table: f.table}
}

func isSystemSchema(name string) bool {
	return name == "pg_catalog" || name == "information_schema" || name == "pg_toast"
}

func isTemporarySchema(name string) bool { return strings.HasPrefix(name, "pg_temp") }
