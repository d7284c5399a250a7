package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// This file makes LIMIT and OFFSET count the rows of a UNION ALL branch by branch. SQL leaves that order open, but one
// server keeps it unless its plan is parallel, and applications rely on it for "this row, or else that one".
//
// If the shards can compute the union, each row gets the number of its branch, and the query is ordered by that.
// Otherwise each branch gets a LIMIT of its own, so that it is gathered apart from the others.

// orderBranches rewrites a query that has LIMIT or OFFSET, if its rows come in the order of a UNION ALL.
func (p *planner) orderBranches(q *ast.SelectStmt) {
	if !hasBounds(q) || !p.hasBranches(q) {
		return
	}
	if isSetOperation(q) {
		if !p.canNumber(q) {
			p.limitSource(q.Larg, q)
			p.limitSource(q.Rarg, q)
			return
		}
		p.moveToSubquery(q)
	}
	source := firstSubquery(q)
	if union := source.Subquery.GetSelectStmt(); !p.canNumber(union) || usesWholeRow(q, source) {
		p.limitSource(union, q)
		return
	}
	key := p.numberSubquery(source, new(int))
	p.branchKeys = append(p.branchKeys, syntax.Clone(key))
	q.SortClause = []*ast.Node{{Node: &ast.Node_SortBy{SortBy: &ast.SortBy{
		Node: key, SortbyDir: ast.SortByDir_SORTBY_DEFAULT, SortbyNulls: ast.SortByNulls_SORTBY_NULLS_DEFAULT,
	}}}}
}

// orderKeptBranches keeps the branches of q's WITH queries in order, since any of their mentions may have a LIMIT.
func (p *planner) orderKeptBranches(q *ast.SelectStmt) {
	if q.WithClause.GetRecursive() {
		return
	}
	for _, n := range q.WithClause.GetCtes() {
		if kept := n.GetCommonTableExpr().Ctequery.GetSelectStmt(); p.hasBranches(kept) {
			limitAll(kept)
		}
	}
}

// sortsByBranch reports whether a query's ORDER BY is that of orderBranches. A shard does not run it: its rows come in
// that order anyway, and it would read all of them for the sort.
func (p *planner) sortsByBranch(q *ast.SelectStmt) bool {
	return len(q.SortClause) == 1 && indexOf(p.branchKeys, sortKeys(q)[0]) >= 0
}

// hasBranches reports whether a query is a UNION ALL of sharded rows, or passes on the rows of one in their order.
func (p *planner) hasBranches(q *ast.SelectStmt) bool {
	switch {
	case len(q.SortClause) > 0:
		return false
	case isSetOperation(q):
		return q.Op == ast.SetOperation_SETOP_UNION && q.All && p.traitsOf(q)&sharded != 0
	}
	source := firstSubquery(q)
	if source == nil || !p.hasBranches(source.Subquery.GetSelectStmt()) {
		return false
	}
	return len(q.DistinctClause) == 0 && len(partitions(q)) == 0 && !p.isGrouped(q)
}

// firstSubquery returns the leftmost item of a query's FROM clause, or nil if that is no subquery.
func firstSubquery(q *ast.SelectStmt) *ast.RangeSubselect {
	if len(q.FromClause) == 0 {
		return nil
	}
	item := q.FromClause[0]
	for item.GetJoinExpr() != nil {
		item = item.GetJoinExpr().Larg
	}
	return item.GetRangeSubselect()
}

// canNumber reports whether the shards can compute a query, and the branch is all that orders its rows.
func (p *planner) canNumber(q *ast.SelectStmt) bool {
	r, ok := p.locality.unboundedResult(q, nil)
	return ok && len(r.free) == 1 && !isCorrelated(q) && !p.hasOddBranch(q)
}

// hasOddBranch reports whether a branch has an order of its own, or columns to which no further one can be added.
func (p *planner) hasOddBranch(q *ast.SelectStmt) bool {
	switch {
	case len(q.SortClause) > 0:
		return true
	case isSetOperation(q):
		return p.hasOddBranch(q.Larg) || p.hasOddBranch(q.Rarg)
	case isOpen(q) || slices.ContainsFunc(outputs(q), p.isRecord):
		return true
	case p.hasBranches(q):
		source := firstSubquery(q)
		return usesWholeRow(q, source) || p.hasOddBranch(source.Subquery.GetSelectStmt())
	}
	return false
}

// usesWholeRow reports whether q would see a further column of its subquery, as to_json of the subquery's row does.
func usesWholeRow(q *ast.SelectStmt, source *ast.RangeSubselect) (found bool) {
	walk(q, func(n *ast.Node) bool {
		found = found || isStar(n) && aliasOf(n) == source.Alias.Aliasname
		return !found
	})
	return found
}

// moveToSubquery turns a set operation into a SELECT from it. The SELECT keeps the LIMIT and the OFFSET.
func (p *planner) moveToSubquery(q *ast.SelectStmt) {
	union := &ast.SelectStmt{Op: q.Op, All: q.All, Larg: q.Larg, Rarg: q.Rarg}
	alias, columns := p.newAlias(""), len(outputs(q))
	outer := selectFrom(alias, columns, subselect(union, numberedAlias(alias, columns)))
	q.Op, q.All, q.Larg, q.Rarg = outer.Op, false, nil, nil
	q.TargetList, q.FromClause = outer.TargetList, outer.FromClause
}

// numberSubquery gives a subquery one more column, for the number of the branch, and returns a reference to it. last
// is the highest number so far.
func (p *planner) numberSubquery(source *ast.RangeSubselect, last *int) *ast.Node {
	p.numberBranches(source.Subquery.GetSelectStmt(), last)
	name := p.newAlias("")
	source.Alias.Colnames = append(source.Alias.Colnames, syntax.NameList(name)...)
	return columnRef(source.Alias.Aliasname, name)
}

func (p *planner) numberBranches(q *ast.SelectStmt, last *int) {
	switch {
	case !p.hasBranches(q):
		*last++
		addColumn(q, integer(*last))
	case isSetOperation(q):
		p.numberBranches(q.Larg, last)
		p.numberBranches(q.Rarg, last)
	default:
		addColumn(q, p.numberSubquery(firstSubquery(q), last))
	}
}

// addColumn appends a value to the select list of a query, or of each of its arms.
func addColumn(q *ast.SelectStmt, value *ast.Node) {
	if isSetOperation(q) {
		addColumn(q.Larg, value)
		addColumn(q.Rarg, value)
		return
	}
	q.TargetList = append(q.TargetList, target("", syntax.Clone(value)))
}

// limitSource gives a LIMIT to an arm or the first subquery of q: the number of rows that q needs, if that is known.
func (p *planner) limitSource(source, q *ast.SelectStmt) {
	if hasBounds(source) || p.traitsOf(source)&sharded == 0 {
		return
	}
	if q.LimitCount != nil && p.keepsEachRow(q) && p.boundsAreFixed(q) && !isCorrelated(q) {
		source.LimitCount, source.LimitOption = syntax.Clone(q.LimitCount), q.LimitOption
		source.LimitOffset = q.LimitOffset // limitToSum takes it away again
		p.limitToSum(source)
	}
	limitAll(source)
}

// keepsEachRow reports whether a query that hasBranches gives one row for each row of its sources.
func (p *planner) keepsEachRow(q *ast.SelectStmt) bool {
	if isSetOperation(q) {
		return true
	}
	joins := len(q.FromClause) > 1 || q.FromClause[0].GetJoinExpr() != nil
	return !joins && q.WhereClause == nil && p.traitsOf(afterWhere(q))&returnsSet == 0
}

// limitAll gives a query without bounds LIMIT ALL. No shard then computes it as a part of a larger one, and gather
// calls orderBranches for it.
func limitAll(q *ast.SelectStmt) {
	if !hasBounds(q) {
		q.LimitCount, q.LimitOption = expr("null"), ast.LimitOption_LIMIT_OPTION_COUNT
	}
}
