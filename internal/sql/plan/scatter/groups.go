package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// gatherGroups has each shard aggregate its rows of a query whose FROM and WHERE are one fragment, and leaves it to the
// home shard to combine the groups. It returns false, and has changed nothing, if the query does not allow that.
func (p *planner) gatherGroups(q *ast.SelectStmt, f *fragment) bool {
	if !p.isGrouped(q) {
		return false
	}
	keys, calls := meanings(q, groupKeys(q.GroupClause)), p.aggregatesOf(q)
	onShards := list(slices.Concat(keys, calls)...)
	if !f.aliases.cover(onShards) || !p.locality.local(onShards, f.keys) || slices.ContainsFunc(keys, p.isRecord) {
		return false
	}
	uses := usesOfKeys(q, keys, calls)
	if len(f.refsOutside(afterWhere(q), slices.Concat(uses, calls))) > 0 {
		return false
	}
	out := &partial{alias: p.newAlias("")}
	for _, key := range keys {
		out.key(key)
	}
	combined, byValues := make([]*ast.Node, len(calls)), p.needsValues(q, f)
	for i, call := range calls {
		switch {
		case p.combinable(call) == "":
		case byValues && p.isDistinct(call):
			combined[i] = p.combineValues(call, out)
		default:
			combined[i] = p.combine(call, f, out)
		}
		if combined[i] == nil {
			return false
		}
	}
	if len(out.distinct) > 1 && p.traitsOf(q)&volatile != 0 {
		return false // the passes would see different rows
	}
	if len(out.columns) == 0 {
		out.column(expr("pg_catalog.count(*)"))
	}
	for _, use := range uses {
		take(use, out.column(use))
	}
	for i, call := range calls {
		take(call, combined[i])
	}
	q.FromClause, q.WhereClause = []*ast.Node{p.gathered(out.grouped(f.items, f.conditions), out.alias)}, nil
	return true
}

// usesOfKeys returns the largest expressions of a grouped query that are among its keys, outside of its aggregates.
// Constants are left out: they may be positions, or have their type from their place.
func usesOfKeys(q *ast.SelectStmt, keys, aggregates []*ast.Node) (uses []*ast.Node) {
	var find func(root syntax.Message, inSubquery bool)
	find = func(root syntax.Message, inSubquery bool) {
		walk(root, func(n *ast.Node) bool {
			switch {
			case slices.Contains(aggregates, n), n.GetAConst() != nil:
			case (!inSubquery || aliasOf(n) != "") && indexOf(keys, n) >= 0:
				uses = append(uses, n)
			case n.GetSelectStmt() != nil:
				find(n.GetSelectStmt(), true)
			default:
				return true
			}
			return false
		})
	}
	find(afterWhere(q), false)
	return uses
}

// withoutEquality names the built-in types that GROUP BY does not take, but whose text keeps their value.
var withoutEquality = map[uint32]string{
	114: "json", 199: "_json", 142: "xml", 600: "point", 601: "lseg", 602: "path", 603: "box", 604: "polygon",
	628: "line", 718: "circle",
}

// regroup adds to GROUP BY the columns that a query may use only because it groups by their table's primary key. The
// server would not know of that key once a Part or a subquery has taken the table's place.
func (p *planner) regroup(q *ast.SelectStmt) {
	if len(q.GroupClause) == 0 {
		return
	}
	common, keys, calls := commonGroupKeys(q), meanings(q, groupKeys(q.GroupClause)), p.aggregatesOf(q)
	own := &fragment{aliases: definedIn(list(q.FromClause...))}
	for _, ref := range own.refsOutside(afterWhere(q), slices.Concat(usesOfKeys(q, keys, calls), calls)) {
		if !p.hasPrimaryKey(aliasOf(ref), common) {
			continue
		}
		key := ref
		if name := withoutEquality[p.typeOf(ref)]; name != "" {
			key = expr("$1::pg_catalog.text", ref)
			take(ref, expr("$1::pg_catalog."+name, key))
		}
		intern(&q.GroupClause, key)
	}
}

// sumCounts plans a query whose result is one row of counts that the shards can compute, or returns false.
func (p *planner) sumCounts(q *ast.SelectStmt) bool {
	isOther := func(n *ast.Node) bool {
		return p.combinable(n) != "count" || n.GetFuncCall().AggDistinct || n.GetFuncCall().Over != nil
	}
	if p.in.OnServer || isSetOperation(q) || q.WithClause != nil || q.HavingClause != nil || hasBounds(q) ||
		len(q.GroupClause)+len(q.DistinctClause)+len(q.SortClause)+len(q.WindowClause)+len(q.LockingClause) > 0 ||
		len(outputs(q)) == 0 || slices.ContainsFunc(outputs(q), isOther) {
		return false
	}
	s, ok := p.locality.fromSpread(q.FromClause, conjuncts(q.WhereClause), nil)
	if !ok || len(s.free) != 1 || !p.locality.local(afterWhere(q), s.keys) {
		return false
	}
	p.plan.SumsCounts = true
	p.plan.Unique = p.uniqueKey(q.FromClause, q.WhereClause)
	p.addPart(selectNode(q))
	return true
}
