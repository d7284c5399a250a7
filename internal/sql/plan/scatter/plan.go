package scatter

import "ringside/internal/sql/bind"

// Input is a SELECT, UPDATE or DELETE that the server has found valid, and what New needs to know of its session.
type Input struct {
	SQL    string
	Schema *bind.Schema
	Path   []string // the schemas of the search path

	// Confine returns the condition under which a row of a sharded table counts on the shard that has it. key is the
	// qualified shard column, and vnode the qualified column ringside_vnode, or empty if the table has none.
	Confine func(key, vnode string) string
	// View returns the definition of a view, as pg_get_viewdef gives it in the client's session.
	View func(schema, name string) (string, error)
	// Now returns an SQL constant of type timestamptz for now(), which is then the same on every shard.
	Now func() (string, error)
	// StatementTime does the same for statement_timestamp().
	StatementTime func() (string, error)
	// Describe returns the OIDs of the types of a SELECT's columns, without running it. The SELECT may have the
	// client's parameters, and has none of Confine.
	Describe func(sql string) ([]uint32, error)
}

// Plan tells how to answer a statement from several shards.
type Plan struct {
	// Parts each run on all shards that can have rows, with the client's parameters, which keep their numbers and
	// types. There are none if the statement names a sharded table only in a WITH query that it does not use.
	Parts []Part
	// Final is nil if there is one Part whose rows, merged by Order and cut by Bounds, or whose summed tags are the
	// answer. Otherwise the engine gathers all rows of each Part, and the home shard runs the result of Final with the
	// client's parameters. relations[i] is a SELECT that has the rows of Part i with its column names, types and
	// collations.
	Final func(relations []string) string
	// Order describes the last columns of the Part, which are hidden sort keys. Each shard sorts its rows by them.
	Order []SortKey
	// Bounds is a SELECT of the limit and the offset as int8, either of which may be NULL. It is empty if there are
	// none. The Part limits itself to their sum.
	Bounds string
	// Views says that a view was replaced by its definition.
	Views bool
}

// Part is a statement for the shards. A SELECT has at least one column.
type Part struct{ SQL string }

// SortKey is the direction of a column by which rows are merged. Its type and collation give the order.
type SortKey struct{ Descending, NullsFirst bool }
