package scatter

import (
	"cmp"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// stream plans a query whose rows need no more than to be merged and cut, or returns false.
func (p *planner) stream(q *ast.SelectStmt) bool {
	r, ok := p.locality.unboundedResult(q, nil)
	byOperator := func(s *ast.Node) bool { return s.GetSortBy().SortbyDir == ast.SortByDir_SORTBY_USING }
	if !ok || len(r.free) != 1 || r.repeats || len(outputs(q)) == 0 || !p.boundsAreFixed(q) ||
		q.LimitOption == ast.LimitOption_LIMIT_OPTION_WITH_TIES || slices.ContainsFunc(q.SortClause, byOperator) ||
		slices.ContainsFunc(meanings(q, sortKeys(q)), p.isRecord) {
		return false
	}
	p.plan.Unique = p.uniqueKey(q.FromClause, q.WhereClause)
	bounded := hasBounds(q)
	if bounded {
		limit, offset := cmp.Or(q.LimitCount, expr("null")), cmp.Or(q.LimitOffset, expr("null"))
		values := []*ast.Node{expr("$1::pg_catalog.int8", limit), expr("$1::pg_catalog.int8", offset)}
		p.plan.BoundsSQL = new(p.print(selectNode(newSelect(values, nil, nil))))
		p.plan.limit, p.plan.offset = p.boundOf(q.LimitCount), p.boundOf(q.LimitOffset)
		p.limitToSum(q)
	}
	for _, n := range q.SortClause {
		s := n.GetSortBy()
		descending := s.SortbyDir == ast.SortByDir_SORTBY_DESC
		p.plan.Order = append(p.plan.Order, SortKey{
			Descending: descending,
			NullsFirst: s.SortbyNulls == ast.SortByNulls_SORTBY_NULLS_FIRST ||
				descending && s.SortbyNulls != ast.SortByNulls_SORTBY_NULLS_LAST,
		})
	}
	if p.traitsOf(q)&locks == 0 || !p.planLocks(q, bounded) {
		p.addPart(selectNode(p.withSortKeys(q)))
	}
	return true
}

// withSortKeys returns a query that has each key of ORDER BY as one more column.
func (p *planner) withSortKeys(q *ast.SelectStmt) *ast.SelectStmt {
	if len(q.SortClause) == 0 {
		return q
	}
	keys := meanings(q, sortKeys(q))
	if !isSetOperation(q) && p.traitsOf(list(keys...))&(volatile|returnsSet|subquery) == 0 {
		for _, k := range keys {
			q.TargetList = append(q.TargetList, target("", syntax.Clone(k)))
		}
		if p.sortsByBranch(q) {
			q.SortClause = nil
		}
		return q
	}
	// A second copy of such a key would be computed again, perhaps with another value.
	visible := len(outputs(q))
	exposeKeys(q)
	alias := p.newAlias("")
	outer := selectFrom(alias, visible, subselect(q, &ast.Alias{Aliasname: alias}))
	for _, s := range q.SortClause {
		s = syntax.Clone(s)
		key := s.GetSortBy().Node
		take(key, columnRef(alias, numbered(position(key))))
		outer.TargetList = append(outer.TargetList, target("", syntax.Clone(key)))
		outer.SortClause = append(outer.SortClause, s)
	}
	return outer
}

// exposeKeys adds the keys of ORDER BY and DISTINCT ON to the select list, as positions, and numbers the columns.
func exposeKeys(q *ast.SelectStmt) {
	for _, key := range slices.Concat(sortKeys(q), distinctOn(q)) {
		if position(key) >= 0 {
			continue
		}
		at := indexOf(outputs(q), key)
		if at < 0 {
			at, q.TargetList = len(q.TargetList), append(q.TargetList, target("", &ast.Node{Node: key.Node}))
		}
		take(key, integer(at+1))
	}
	numberColumns(q)
}

func numberColumns(q *ast.SelectStmt) {
	for i, t := range firstArm(q).TargetList {
		t.GetResTarget().Name = numbered(i)
	}
}

// selectFrom returns a SELECT of the first numbered columns of an item.
func selectFrom(alias string, columns int, item *ast.Node) *ast.SelectStmt {
	values := make([]*ast.Node, columns)
	for i := range values {
		values[i] = columnRef(alias, numbered(i))
	}
	return newSelect(values, []*ast.Node{item}, nil)
}
