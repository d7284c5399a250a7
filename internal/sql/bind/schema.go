package bind

import (
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
)

// Schema tells what the names in a statement stand for. It is immutable.
type Schema struct {
	serial    uint64
	sharded   bool
	behavior  behavior
	relations map[Name]*relation
	rows      map[uint32]*pgcatalog.Relation
	functions map[Name]function
	words     map[string]*Table // see Mentioned
	settings  []string          // see Settings

	uniques     uniqueReach
	identifiers *pgcatalog.Identifiers

	nextvalWords []string // see markNextval

	policies       []Policy
	policiesByWord map[string][]Policy // of the objects that have a word in their names

	code        []Code
	conducts    map[*pgcatalog.Function]*conduct // of the functions that do anything of note
	indirect    []indirectCall
	notifies    bool
	shardedOIDs []uint32
}

// Serial tells the schema from all others of the process. What outlasts a schema keeps this in place of a pointer.
func (s *Schema) Serial() uint64 { return s.serial }

// Identifiers returns those of the shard that the schema was read from, or nil.
func (s *Schema) Identifiers() *pgcatalog.Identifiers { return s.identifiers }

// Name is the name of a relation or function. Schema is empty if it is not qualified.
type Name struct{ Schema, Name string }

// relation is what routing needs to know of a table, view, index or sequence.
type relation struct {
	kind   relationKind
	row    *pgcatalog.Relation // nil if no catalog has told of it
	copied bool                // it is, or is becoming, a reference table: a write must reach every copy
	// table is the sharded table that the relation is (shardedRelation), is an index of (indexRelation), or is the
	// first to be reached from it (dependentRelation, materializedRelation). Otherwise it is nil.
	table *Table
	// columns are in their order, which for a partition may not be that of its root. They are nil if not known.
	columns []string
	// crossUnique are the unique indexes and the constraints of a shardedRelation and its partitions for which rows
	// with different shard keys can conflict. A shard sees only the conflicts among its own rows.
	crossUnique []*pgcatalog.Relation
	keyed       []string // the columns that its unique indexes use
	policies    []Policy // that a use of it may evaluate

	beforeInsert string // see Schema.CodeBeforeInsert

	code     []*tableCode
	children []*relation // by partitioning or inheritance
	dynamic  bool        // it is a view that may run dynamic SQL
	measures bool        // its query or its policies may ask for the size of a table
}

type relationKind uint8

const (
	homeRelation         relationKind = iota // a table or view whose rows are all on the home shard
	shardedRelation                          // a sharded table or one of its partitions
	referenceRelation                        // every shard has its rows
	dependentRelation                        // reaches a sharded table by its definition, rules, policies or children
	catalogRelation                          // in pg_catalog or information_schema
	materializedRelation                     // its rows are on the home shard, whatever its definition reaches
	sequenceRelation
	indexRelation
	temporaryRelation // named with the schema pg_temp
)

// ShardedTable is a table whose rows are placed by one column.
type ShardedTable struct {
	Name      string // schema.table, unquoted
	Column    string
	Switching bool // its rows change hands: writes must wait
}

// Table is shared by a sharded table and its partitions.
type Table struct {
	ShardedTable
	key keyType // of Column
}

// function is what routing needs to know of all functions that a name may stand for, whatever their arguments.
type function struct {
	builtIn bool   // one of them is in pg_catalog or information_schema
	user    bool   // one of them is not
	table   *Table // a sharded table that one of them may reach, or nil
	// needsHome says that one of them may use a relation, dynamic SQL or other state that only the home shard has.
	needsHome bool
	overloads []*pgcatalog.Function
	policies  []Policy // that a call may evaluate
}

// mayUseHome reports whether a call may use state of the home shard, where b is what its name alone tells.
func (f function) mayUseHome(b Builtin) bool {
	return f.needsHome || b == unlisted && (f.builtIn || !f.user)
}

var (
	anyHomeRelation      = &relation{kind: homeRelation}
	anyCatalogRelation   = &relation{kind: catalogRelation}
	anyTemporaryRelation = &relation{kind: temporaryRelation}
)

// relation returns what a name stands for, or nil if it is unknown. schema is empty if the name is not qualified.
func (s *Schema) relation(path []string, schema, name string) *relation {
	switch {
	case IsTemporarySchema(schema):
		return anyTemporaryRelation
	case IsSystemSchema(schema), !s.sharded && schema == "" && strings.HasPrefix(name, "pg_"):
		return anyCatalogRelation
	case !s.sharded:
		return anyHomeRelation
	}
	found, _ := resolve(s.relations, path, Name{schema, name})
	return s.relations[found]
}

// function returns what a name may stand for. The arguments decide among the functions of all schemas on the path, so
// it merges them. Without sharded tables every name is known, and is neither built in nor a user's.
func (s *Schema) function(path []string, schema, name string) (f function, known bool) {
	switch {
	case !s.sharded:
		return function{}, true
	case IsTemporarySchema(schema):
		return function{user: true, needsHome: true}, true
	case schema != "":
		f, known = s.functions[Name{schema, name}]
		return f, known
	}
	f = s.functions[Name{"pg_catalog", name}]
	for _, schema := range path {
		f = f.merge(s.functions[Name{schema, name}])
	}
	return f, f.builtIn || f.user
}

// Mentioned returns a sharded table that the source of a routine, such as the body of DO, may reach, or nil. It goes
// by words alone, also within strings and comments, whatever their schema or case.
func (s *Schema) Mentioned(source string) *Table {
	var table *Table
	for word := range wordsOf(source) {
		table = preferSwitching(table, s.words[word])
	}
	return table
}

// preferSwitching returns one of two tables that may be nil: the one that makes writes wait, if either does.
func preferSwitching(a, b *Table) *Table {
	if a == nil || b != nil && b.Switching {
		return b
	}
	return a
}

func (f function) merge(g function) function {
	return function{
		builtIn:   f.builtIn || g.builtIn,
		user:      f.user || g.user,
		table:     preferSwitching(f.table, g.table),
		needsHome: f.needsHome || g.needsHome,
		overloads: slices.Concat(f.overloads, g.overloads),
		policies:  slices.Concat(f.policies, g.policies),
	}
}

// IsSystemSchema reports whether a schema has the system catalogs and built-in functions.
func IsSystemSchema(name string) bool {
	return name == "pg_catalog" || name == "information_schema" || name == "pg_toast"
}

// IsTemporarySchema reports whether a schema has the temporary objects of a session.
func IsTemporarySchema(name string) bool { return strings.HasPrefix(name, "pg_temp") }
