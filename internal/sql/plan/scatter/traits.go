package scatter

import (
	"slices"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// traits say what a tree in normal form contains.
type traits uint8

const (
	sharded    traits = 1 << iota // a sharded table
	needsHome                     // a relation or a function for which no other shard will do
	volatile                      // a function that may give another value each time
	returnsSet                    // a function that may give several rows
	picks                         // a clause that may pick any of several equal rows: LIMIT, DISTINCT ON, a window
	locks                         // FOR UPDATE or the like
	subquery
)

// traitsOf looks at a whole tree, with its subqueries.
func (fs *facts) traitsOf(root syntax.Message) (t traits) {
	syntax.Walk(root, func(m syntax.Message) bool {
		switch n := m.(type) {
		case *ast.Node:
			t |= fs.callTraits(n)
		case *ast.RangeVar:
			t |= fs.relationTraits(n)
		case *ast.SubLink:
			t |= subquery
		case *ast.WindowDef:
			t |= picks
		case *ast.SelectStmt:
			if hasBounds(n) || len(distinctOn(n)) > 0 {
				t |= picks
			}
		case *ast.LockingClause:
			t |= locks | picks
			return false
		}
		return true
	})
	return t
}

func (fs *facts) relationTraits(r *ast.RangeVar) traits {
	switch fs.tables[r.Alias.GetAliasname()].Placement {
	case bind.PlacedSharded:
		return sharded
	case bind.PlacedReference:
		return 0
	}
	return needsHome
}

// callTraits looks at one node, without its arguments.
func (fs *facts) callTraits(n *ast.Node) (t traits) {
	if n.GetSqlvalueFunction().GetOp() == ast.SQLValueFunctionOp_SVFOP_CURRENT_CATALOG {
		return needsHome
	}
	call := n.GetFuncCall()
	if call == nil {
		return 0
	}
	f := fs.function(call)
	if f.Home != "" || describesServer(fs.builtInName(call)) {
		t |= needsHome
	}
	if len(f.Overloads) == 0 {
		return t | volatile | returnsSet // it is newer than the catalog, or the name of a type
	}
	for _, o := range f.Overloads {
		if o.Volatility == "v" {
			t |= volatile
		}
		if o.ReturnsSet {
			t |= returnsSet
		}
	}
	return t
}

// describesServer reports whether a built-in function tells of the server or the session, or changes the session.
func describesServer(name string) bool {
	switch name {
	case "pg_typeof", "pg_column_size", "pg_collation_for", "pg_size_pretty", "pg_size_bytes", "pg_sleep", "pg_sleep_for",
		"pg_input_is_valid":
		return false
	case "current_database", "current_query", "version", "set_config", "setseed":
		return true
	}
	prefixes := []string{"pg_", "txid_", "inet_server_", "inet_client_", "to_reg"}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

func (fs *facts) function(call *ast.FuncCall) bind.Function {
	schema, name := syntax.QualifiedName(call.Funcname)
	f, _ := fs.in.Schema.Function(fs.in.Path, schema, name)
	return f
}

func isUsers(f *pgcatalog.Function) bool { return f.Schema != "pg_catalog" }

// builtInName returns the name of the function that is called, if only built-in ones have it.
func (fs *facts) builtInName(call *ast.FuncCall) string {
	if call == nil {
		return ""
	}
	if overloads := fs.function(call).Overloads; len(overloads) == 0 || slices.ContainsFunc(overloads, isUsers) {
		return ""
	}
	return lastName(call.Funcname)
}

// checkCall refuses a function that would see the rows of one shard alone, wherever it ran. It notes one that may
// write.
func (fs *facts) checkCall(call *ast.FuncCall) {
	const cure = "Write the function's query into the statement."
	fs.plan.Volatile = fs.plan.Volatile || fs.in.Schema.CallEffects(fs.in.Path, bind.QualifiedName(call.Funcname)) != 0
	f, name := fs.function(call), lastName(call.Funcname)
	fs.plan.UserFunctions = fs.plan.UserFunctions || slices.ContainsFunc(f.Overloads, isUsers)
	switch {
	case f.Table != nil:
		fs.refuse("the function "+name+" may use the sharded table "+f.Table.Name, cure)
	case f.Queries:
		fs.refuse("the function "+name+" runs queries, which may use sharded tables", cure)
	}
}

// isAggregate reports whether a node may be a call of an aggregate, other than as a window function.
func (fs *facts) isAggregate(n *ast.Node) bool {
	call := n.GetFuncCall()
	if call == nil || call.Over != nil {
		return jsonAggregate(n) != nil && windowOf(n) == nil
	}
	overloads := fs.function(call).Overloads
	return call.AggStar || call.AggDistinct || call.AggFilter != nil || len(call.AggOrder) > 0 ||
		slices.ContainsFunc(overloads, func(f *pgcatalog.Function) bool { return f.Kind == "a" })
}

// aggregatesOf returns the calls of aggregates that belong to a query.
func (fs *facts) aggregatesOf(q *ast.SelectStmt) (calls []*ast.Node) {
	walkLevel(afterWhere(q), func(n *ast.Node) bool {
		if fs.isAggregate(n) {
			calls = append(calls, n)
			return false
		}
		return true
	})
	return calls
}

func (fs *facts) isGrouped(q *ast.SelectStmt) bool {
	return len(q.GroupClause) > 0 || q.HavingClause != nil || len(fs.aggregatesOf(q)) > 0
}

// isRecord reports whether an expression is plainly a row without a named type, which a server cannot read back.
func (fs *facts) isRecord(n *ast.Node) bool {
	_, isTable := fs.tables[aliasOf(n)]
	return n.GetRowExpr() != nil || isWholeRow(n) && !isTable
}

// combinable returns the name of an aggregate that can be computed from its results for parts of the rows, or nothing.
func (fs *facts) combinable(n *ast.Node) string {
	call := n.GetFuncCall()
	if call == nil || len(call.AggOrder) > 0 || len(call.Args) > 1 || call.FuncVariadic {
		return ""
	}
	name, overloads := lastName(call.Funcname), fs.function(call).Overloads
	users := slices.DeleteFunc(slices.Clone(overloads), func(f *pgcatalog.Function) bool { return !isUsers(f) })
	ok := len(users) < len(overloads)
	switch name {
	case "min", "max":
		ok = ok && !slices.ContainsFunc(users, func(f *pgcatalog.Function) bool { return !f.Extreme })
	case "sum", "avg":
		// combine takes only the types for which the built-in one is chosen, if it comes first on the path.
		ok = ok && (len(users) == 0 || slices.Index(fs.in.Path, "pg_catalog") <= 0 && !call.AggDistinct)
	default:
		ok = ok && len(users) == 0 && (name == "count" || ignoresRepeats(name))
	}
	if !ok {
		return ""
	}
	return name
}

// hasPrimaryKey reports whether all columns of a table's primary key are among some expressions.
func (fs *facts) hasPrimaryKey(alias string, among []*ast.Node) bool {
	table, isTable := fs.tables[alias]
	return isTable && len(table.PrimaryKey) > 0 && !slices.ContainsFunc(table.PrimaryKey, func(name string) bool {
		return indexOf(among, columnRef(alias, name)) < 0
	})
}
