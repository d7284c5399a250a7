package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// hasAverage reports whether the built-in sum and avg take a type.
func hasAverage(oid uint32) bool {
	return slices.Contains([]uint32{
		bind.OIDInt2, bind.OIDInt4, bind.OIDInt8, bind.OIDNumeric, bind.OIDFloat4, bind.OIDFloat8, bind.OIDInterval,
	}, oid)
}

// ignoresRepeats reports whether an aggregate gives the same if a row is repeated. It then combines its own results.
func ignoresRepeats(name string) bool {
	return slices.Contains([]string{"min", "max", "bool_and", "bool_or", "every", "bit_and", "bit_or"}, name)
}

// isDistinct reports whether a call is a combinable aggregate for which DISTINCT makes a difference.
func (p *planner) isDistinct(n *ast.Node) bool {
	name := p.combinable(n)
	return name != "" && n.GetFuncCall().AggDistinct && !ignoresRepeats(name)
}

// needsValues reports whether the DISTINCT aggregates of a query need the values from the shards. Their results can be
// added only if no value is in two of the groups that the home shard puts together: each argument must be a key, and a
// shard's groups must be those of the query.
func (p *planner) needsValues(q *ast.SelectStmt, f *fragment) bool {
	return slices.ContainsFunc(q.GroupClause, isGroupingSet) ||
		slices.ContainsFunc(p.aggregatesOf(q), func(n *ast.Node) bool {
			if !p.isDistinct(n) {
				return false
			}
			k := f.keys.of(n.GetFuncCall().Args[0])
			k.nullable = false // these aggregates pass over NULL
			return !f.free.keepTogether([]key{k})
		})
}

// combineValues returns the expression for the home shard that computes a DISTINCT aggregate from the shards' values.
func (p *planner) combineValues(n *ast.Node, out *partial) *ast.Node {
	n = syntax.Clone(n)
	call := n.GetFuncCall()
	value := call.Args[0]
	if p.isRecord(value) || p.traitsOf(n)&volatile != 0 {
		return nil
	}
	if call.AggFilter != nil {
		value = expr("case when $1 then $2 end", call.AggFilter, value)
	}
	call.Args[0], call.AggFilter = out.distinctValue(value), nil
	return n
}

// combine returns the expression for the home shard that computes an aggregate from those of the shards, with the type
// and the digits that the server's own gives. It returns nil for an argument of another type than the built-in ones.
func (p *planner) combine(n *ast.Node, f *fragment, out *partial) *ast.Node {
	call, name := n.GetFuncCall(), p.combinable(n)
	switch {
	case name == "count":
		return expr("coalesce(pg_catalog.sum($1), 0)::pg_catalog.int8", out.column(n))
	case ignoresRepeats(name):
		again := syntax.Clone(n)
		again.GetFuncCall().Args, again.GetFuncCall().AggFilter = []*ast.Node{out.column(n)}, nil
		return again
	}
	oid := p.describe(call.Args[0], f, bind.OIDInt8)
	if !hasAverage(oid) && (oid != bind.OIDMoney || name != "sum") {
		return nil
	}
	sum, count := syntax.Clone(n), syntax.Clone(n)
	sum.GetFuncCall().Funcname = syntax.NameList("pg_catalog", "sum")
	count.GetFuncCall().Funcname = syntax.NameList("pg_catalog", "count")
	switch {
	case name == "sum" && (oid == bind.OIDInt2 || oid == bind.OIDInt4):
		return expr("pg_catalog.sum($1)::pg_catalog.int8", out.column(sum))
	case name == "sum":
		return expr("pg_catalog.sum($1)", out.column(sum))
	case p.traitsOf(n)&volatile != 0:
		return nil // the sum and the count would see different values
	}
	// The sum of no values is NULL, so nothing is divided by zero.
	quotient := "pg_catalog.sum($1) / pg_catalog.sum($2)"
	switch oid {
	case bind.OIDFloat4:
		sum.GetFuncCall().Args[0] = expr("$1::pg_catalog.float8", call.Args[0])
		fallthrough
	case bind.OIDFloat8:
		// The server's avg adds to zero, so it gives no negative zero, as its sum can.
		quotient = "(pg_catalog.sum($1) + 0::pg_catalog.float8) / pg_catalog.sum($2)::pg_catalog.float8"
	case bind.OIDInterval:
		quotient += "::pg_catalog.float8"
	}
	return expr(quotient, out.column(sum), out.column(count))
}

// describe returns the type of an expression over a fragment. It asks the server unless the catalog tells.
func (p *planner) describe(value *ast.Node, f *fragment, likely uint32) uint32 {
	if oid := p.typeOf(value); oid != 0 {
		return oid
	}
	query := p.print(selectNode(newSelect([]*ast.Node{value}, f.items, nil)))
	if p.err != nil {
		return 0
	}
	if answer, ok := p.ask(Question{Kind: TypeQuestion, Select: query, Likely: likely}); ok {
		return answer.Type
	}
	return bind.OIDNumeric // a guess with which the other aggregates get their turn
}
