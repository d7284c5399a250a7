package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
)

// This file has shards aggregate a fragment before the home shard joins it with the rest of FROM. Rows that are the
// same in all columns that anything but an aggregate uses meet the same fate, so one row can stand for them all.

// earlyAggregates reports whether a fragment's rows may be merged so, and returns the aggregates of q that the shards
// must then begin. The others ignore repeated rows.
func (p *planner) earlyAggregates(q *ast.SelectStmt, f *fragment) (early []*ast.Node, ok bool) {
	distinct := len(q.DistinctClause) > 0 && len(partitions(q)) == 0
	if !distinct && !p.isGrouped(q) || p.traitsOf(q)&volatile != 0 {
		return nil, false
	}
	for _, n := range p.aggregatesOf(q) {
		call, name := n.GetFuncCall(), p.combinable(n)
		switch {
		case name == "":
			return nil, false
		case call.AggFilter == nil && !call.AggDistinct && (call.AggStar || p.isEarlyArgument(name, call.Args[0], f)):
			early = append(early, n)
		case !call.AggDistinct && !ignoresRepeats(name):
			return nil, false
		}
	}
	if !p.equalIsSame(f.refsOutside(q, early)) {
		return nil, false
	}
	return early, true
}

// equalIsSame reports whether expressions are columns whose equal values cannot be told apart, as 1.0 and 1.00 can.
func (p *planner) equalIsSame(columns []*ast.Node) bool {
	types := []uint32{
		bind.OIDBool, bind.OIDInt2, bind.OIDInt4, bind.OIDInt8, bind.OIDText, bind.OIDVarchar, bind.OIDUUID,
		bind.OIDDate, bind.OIDTimestamp, bind.OIDTimestamptz,
	}
	return !slices.ContainsFunc(columns, func(n *ast.Node) bool { return !slices.Contains(types, p.typeOf(n)) })
}

// isEarlyArgument allows only columns. They are NULL if an outer join finds no row, and cannot fail for a row that the
// join would have dropped.
func (p *planner) isEarlyArgument(aggregate string, value *ast.Node, f *fragment) bool {
	if _, isColumn := columnIDOf(value); !isColumn || !f.aliases[aliasOf(value)] {
		return false
	}
	return aggregate != "sum" && aggregate != "avg" || hasAverage(p.typeOf(value))
}

// combineEarly is combine for one of earlyAggregates.
func (p *planner) combineEarly(n *ast.Node, f *fragment, out *partial) *ast.Node {
	if n.GetFuncCall().AggStar {
		// The NULLs that an outer join puts for the fragment are one row.
		return expr("coalesce(pg_catalog.sum(coalesce($1, 1)), 0)::pg_catalog.int8", out.column(n))
	}
	return p.combine(n, f, out)
}
