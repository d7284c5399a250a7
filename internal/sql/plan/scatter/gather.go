package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// gather rewrites a query for the home shard: Parts take the place of all that reads sharded tables.
func (p *planner) gather(q *ast.SelectStmt) {
	if p.err != nil || p.traitsOf(q)&sharded == 0 {
		return
	}
	p.orderKeptBranches(q)
	p.orderBranches(q)
	switch {
	case p.gatherRows(q):
	case isSetOperation(q):
		p.gather(q.Larg)
		p.gather(q.Rarg)
	default:
		p.regroup(q)
		p.gatherFrom(q)
	}
	walkLevel(q, func(n *ast.Node) bool {
		if link := n.GetSubLink(); link != nil && p.traitsOf(link.Subselect)&sharded != 0 {
			p.narrow(link.Subselect.GetSelectStmt(), link.SubLinkType)
		}
		if sub := n.GetSelectStmt(); sub != nil {
			p.gather(sub)
		}
		return true
	})
}

// narrow makes the query of EXISTS, IN, ANY or ALL return no rows that make no difference, so that shards send none.
func (p *planner) narrow(q *ast.SelectStmt, use ast.SubLinkType) {
	plain := !isSetOperation(q) && len(q.ValuesLists)+len(q.DistinctClause)+len(q.SortClause) == 0 &&
		q.LimitOffset == nil && !p.isGrouped(q) && p.traitsOf(afterWhere(q))&returnsSet == 0
	switch use {
	case ast.SubLinkType_EXISTS_SUBLINK:
		if q.LimitCount == nil {
			q.LimitCount, q.LimitOption = integer(1), ast.LimitOption_LIMIT_OPTION_COUNT
		}
		if plain {
			q.TargetList = []*ast.Node{target("", truth())}
		}
		plain = plain && isCorrelated(q)
	case ast.SubLinkType_ANY_SUBLINK, ast.SubLinkType_ALL_SUBLINK:
		plain = plain && q.LimitCount == nil && p.equalIsSame(outputs(q))
	default:
		return
	}
	if plain {
		q.DistinctClause = []*ast.Node{{}}
	}
}

// gathered adds a Part, and returns the item of FROM that has its rows, in numbered columns.
func (p *planner) gathered(part *ast.SelectStmt, alias string) *ast.Node {
	if len(outputs(part)) == 0 {
		firstArm(part).TargetList = []*ast.Node{target("", truth())}
	}
	numberColumns(part)
	r := &ast.RangeVar{
		Relname: p.markers.part(len(p.plan.Parts)), Inh: true, Relpersistence: "p", Alias: &ast.Alias{Aliasname: alias},
	}
	p.addPart(selectNode(part))
	return &ast.Node{Node: &ast.Node_RangeVar{RangeVar: r}}
}

// gatherRows has the shards compute a query of which only DISTINCT, ORDER BY, LIMIT and OFFSET need the rows of all.
func (p *planner) gatherRows(q *ast.SelectStmt) bool {
	if isCorrelated(q) || isOpen(q) || isSetOperation(q) && len(outputs(q)) == 0 ||
		slices.ContainsFunc(slices.Concat(outputs(q), sortKeys(q), distinctOn(q)), p.isRecord) {
		return false
	}
	r, ok := p.locality.unboundedResult(q, nil)
	if !ok || len(r.free) != 1 {
		return false
	}
	part, alias, visible := syntax.Clone(q), p.newAlias(""), len(outputs(q))
	exposeKeys(part)
	final := selectFrom(alias, visible, nil)
	for i, value := range outputs(q) {
		// A literal may take its type from the other arm of a set operation.
		if value.GetAConst() != nil && !isSetOperation(q) {
			final.TargetList[i] = target("", value)
		}
	}
	final.SortClause = syntax.Clone(list(part.SortClause...)).Items
	if r.repeats {
		if final.DistinctClause = syntax.Clone(list(part.DistinctClause...)).Items; isSetOperation(q) {
			final.DistinctClause = []*ast.Node{{}}
		}
	}
	for _, key := range slices.Concat(sortKeys(final), distinctOn(final)) {
		if at := position(key); at >= visible {
			take(key, columnRef(alias, numbered(at)))
		}
	}
	if p.limitToSum(part); !p.boundsAreFixed(q) {
		part.LimitCount, part.LimitOption = nil, ast.LimitOption_LIMIT_OPTION_DEFAULT
	}
	if part.LimitCount == nil && len(distinctOn(part)) == 0 || p.sortsByBranch(q) {
		part.SortClause = nil
	}
	// What is left of q are its bounds.
	q.TargetList, q.FromClause = final.TargetList, []*ast.Node{p.gathered(part, alias)}
	q.DistinctClause, q.SortClause = final.DistinctClause, final.SortClause
	q.WhereClause, q.GroupClause, q.GroupDistinct, q.HavingClause, q.WindowClause = nil, nil, false, nil, nil
	q.Op, q.All, q.Larg, q.Rarg = ast.SetOperation_SETOP_NONE, false, nil, nil
	return true
}

// fragment is a piece of a query's FROM clause, with conditions on it alone, of which each row is on one shard.
type fragment struct {
	items      []*ast.Node
	conditions []*ast.Node
	aliases    aliasSet
	spread
}

// fragmentOf returns the fragment of some items of q, with those of the conditions that it can take, or nil.
func (p *planner) fragmentOf(q *ast.SelectStmt, items, conditions []*ast.Node, whole bool) *fragment {
	f := &fragment{items: items, aliases: definedIn(list(items...))}
	records := false
	walk(q, func(n *ast.Node) bool {
		records = records || f.aliases[aliasOf(n)] && p.isRecord(n)
		return !records
	})
	if records || isCorrelated(list(items...)) {
		return nil
	}
	var ok bool
	if f.spread, ok = p.locality.fromSpread(items, nil, nil); !ok {
		return nil
	}
	// A volatile condition is evaluated for each row of the whole FROM clause, each time that the query is.
	once := whole && !isCorrelated(q)
	for _, c := range conditions {
		if f.aliases.cover(c) && (once || p.traitsOf(c)&volatile == 0) &&
			p.locality.localConditions([]*ast.Node{c}, f.keys) {
			f.conditions = append(f.conditions, c)
		}
	}
	if f.free = f.free.tie(f.conditions, f.keys); len(f.free) != 1 {
		return nil
	}
	return f
}

// gatherFrom replaces the largest fragments of a query's FROM clause.
func (p *planner) gatherFrom(q *ast.SelectStmt) {
	where := conjuncts(q.WhereClause)
	f := p.fragmentOf(q, q.FromClause, where, true)
	switch {
	case f == nil:
		for _, item := range q.FromClause {
			p.gatherItem(q, item, where)
		}
	case len(f.conditions) < len(where) || !p.gatherGroups(q, f):
		q.FromClause = []*ast.Node{{}}
		p.gatherFragment(q, f, q.FromClause[0])
	}
	q.WhereClause = and(q.WhereClause)
}

// gatherItem is gatherFrom for one item, of which a row is of no use if it fails one of the conditions.
func (p *planner) gatherItem(q *ast.SelectStmt, item *ast.Node, conditions []*ast.Node) {
	if p.traitsOf(item)&sharded == 0 {
		return
	}
	if f := p.fragmentOf(q, []*ast.Node{{Node: item.Node}}, conditions, false); f != nil {
		p.gatherFragment(q, f, item)
		return
	}
	j := item.GetJoinExpr()
	if j == nil {
		return
	}
	left, right := conditionsOfSides(j, conditions)
	p.gatherItem(q, j.Larg, left)
	p.gatherItem(q, j.Rarg, right)
}

// gatherFragment puts a Part in the place of a fragment. The Part has the columns that the rest of q uses.
func (p *planner) gatherFragment(q *ast.SelectStmt, f *fragment, place *ast.Node) {
	place.Node = nil
	conditions := each.Map(f.conditions, func(c *ast.Node) *ast.Node { return take(c, truth()) })
	out := &partial{alias: p.newAlias("")}
	early, merges := p.earlyAggregates(q, f)
	refs := f.refsOutside(q, early)
	for _, ref := range refs {
		if isStar(ref) {
			p.binder.unknownColumns()
		}
		take(ref, out.key(ref))
	}
	if merges && len(refs) == 0 {
		out.key(expr("true::pg_catalog.bool")) // so that a shard without rows gives none
	}
	for _, call := range early {
		take(call, p.combineEarly(call, f, out))
	}
	part := newSelect(out.columns, f.items, conditions)
	if merges {
		part = out.grouped(f.items, conditions)
	}
	take(place, p.gathered(part, out.alias))
}

// refsOutside returns the references of a tree to the fragment, other than those within some of its nodes.
func (f *fragment) refsOutside(root syntax.Message, skipped []*ast.Node) (refs []*ast.Node) {
	walk(root, func(n *ast.Node) bool {
		switch {
		case slices.Contains(skipped, n):
		case f.aliases[aliasOf(n)]:
			refs = append(refs, n)
		default:
			return true
		}
		return false
	})
	return refs
}
