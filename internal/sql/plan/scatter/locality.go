package scatter

import (
	"maps"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// locality decides what a shard can compute from its own rows; the package comment has the argument. Each method takes
// the keys of the rows for which its tree is evaluated, and returns false if shards cannot compute the tree.
type locality struct{ *facts }

// spread describes the rows of items of FROM.
type spread struct {
	free anchors
	keys keys
}

// result describes the rows of a query.
type result struct {
	free    anchors
	columns []key
	// repeats says that its DISTINCT or UNION must be applied once more, to the rows of all shards.
	repeats bool
}

// fromSpread describes the items of a FROM clause that are filtered by conditions.
func (l locality) fromSpread(items, conditions []*ast.Node, outer keys) (spread, bool) {
	var all spread
	for _, item := range items {
		s, ok := l.itemSpread(item, outer.with(all.keys))
		if !ok {
			return spread{}, false
		}
		all = spread{slices.Concat(all.free, s.free), all.keys.with(s.keys)}
	}
	inScope := outer.with(all.keys)
	all.free = all.free.tie(conditions, inScope)
	return all, l.localConditions(conditions, inScope)
}

func (l locality) itemSpread(n *ast.Node, outer keys) (spread, bool) {
	switch item := n.Node.(type) {
	case *ast.Node_RangeVar:
		alias := item.RangeVar.Alias.Aliasname
		table := l.tables[alias]
		if table.Placement != bind.PlacedSharded {
			return spread{}, table.Placement == bind.PlacedReference
		}
		a := &anchor{}
		return spread{anchors{a}, keysOf(alias, table, a)}, true
	case *ast.Node_RangeSubselect:
		q, alias := item.RangeSubselect.Subquery.GetSelectStmt(), item.RangeSubselect.Alias
		r, ok := l.subqueryResult(q, outer)
		s := spread{r.free, keys{}}
		if names := syntax.Names(alias.Colnames); len(names) == len(r.columns) {
			for i, k := range r.columns {
				s.keys[columnID{alias.Aliasname, names[i]}] = k
			}
		}
		// The order of a subquery is lost if shards compute the query around it.
		return s, ok && (len(r.free) == 0 || len(q.SortClause) == 0)
	case *ast.Node_JoinExpr:
		return l.joinSpread(item.JoinExpr, outer)
	}
	return spread{}, l.traitsOf(n)&volatile == 0 && l.local(n, outer)
}

func (l locality) joinSpread(j *ast.JoinExpr, outer keys) (spread, bool) {
	on := conjuncts(j.Quals)
	if j.Jointype == ast.JoinType_JOIN_INNER {
		return l.fromSpread([]*ast.Node{j.Larg, j.Rarg}, on, outer)
	}
	kept, other := j.Larg, j.Rarg
	if j.Jointype == ast.JoinType_JOIN_RIGHT {
		kept, other = other, kept
	}
	k, ok := l.itemSpread(kept, outer)
	if !ok {
		return spread{}, false
	}
	if j.Jointype != ast.JoinType_JOIN_FULL {
		// Only a shard that has all partners of a row can tell that it has none.
		o, ok := l.fromSpread([]*ast.Node{other}, on, outer.with(k.keys))
		return spread{k.free, k.keys.with(o.keys.nullable())}, ok && len(o.free) == 0
	}
	o, ok := l.itemSpread(other, outer)
	if !ok || len(k.free) != len(o.free) || len(k.free) > 1 {
		return spread{}, false
	}
	both, free := k.keys.with(o.keys), slices.Concat(k.free, o.free)
	own := maps.Clone(both)
	maps.DeleteFunc(own, func(_ columnID, k key) bool { return !slices.Contains(free, k.anchor.root()) })
	free = free.tie(on, own)
	return spread{free, both.nullable()}, len(free) == len(k.free) && l.localConditions(on, outer.with(both))
}

// subqueryResult describes a query of which no step is left for later.
func (l locality) subqueryResult(q *ast.SelectStmt, outer keys) (result, bool) {
	r, ok := l.unboundedResult(q, outer)
	switch {
	case !ok:
		return result{}, false
	case len(r.free) > 0:
		return r, !r.repeats && !hasBounds(q)
	}
	// Each shard computes all of it, so all must get the same rows.
	return r, l.local(bounds(q), outer) && l.traitsOf(q)&volatile == 0 && (!l.picksFreely(q) || isCorrelated(q))
}

// picksFreely reports whether the rows of a query may depend on the order in which a shard stores rows.
func (l locality) picksFreely(q *ast.SelectStmt) bool {
	if len(partitions(q)) > 0 {
		return true
	}
	if !hasBounds(q) && len(distinctOn(q)) == 0 || len(q.GroupClause) == 0 && l.isGrouped(q) {
		return false
	}
	order := meanings(q, sortKeys(q))
	unsorted := func(n *ast.Node) bool { return n.GetAConst() == nil && indexOf(order, n) < 0 }
	if len(q.FromClause) == 1 && l.hasPrimaryKey(q.FromClause[0].GetRangeVar().GetAlias().GetAliasname(), order) {
		return false
	}
	return slices.ContainsFunc(outputs(q), unsorted)
}

// unboundedResult describes a query without its LIMIT and OFFSET.
func (l locality) unboundedResult(q *ast.SelectStmt, outer keys) (result, bool) {
	if q.WithClause != nil {
		return result{}, false
	}
	if isSetOperation(q) {
		return l.setResult(q, outer)
	}
	s, ok := l.fromSpread(q.FromClause, conjuncts(q.WhereClause), outer)
	if !ok {
		return result{}, false
	}
	if l.isGrouped(q) {
		common := commonGroupKeys(q)
		if !s.free.keepTogether(s.keys.ofAll(common)) {
			return result{}, false
		}
		if slices.ContainsFunc(q.GroupClause, isGroupingSet) {
			// A grouping set makes NULL of the other keys.
			maps.DeleteFunc(s.keys, func(id columnID, _ key) bool {
				return indexOf(common, columnRef(id.alias, id.name)) < 0
			})
		}
	}
	if slices.ContainsFunc(partitions(q), func(by []*ast.Node) bool { return !s.free.keepTogether(s.keys.ofAll(by)) }) {
		return result{}, false
	}
	r := result{free: s.free}
	if !isOpen(q) {
		r.columns = s.keys.ofAll(outputs(q))
	}
	if on := distinctOn(q); len(on) > 0 {
		r.repeats = !s.free.keepTogether(s.keys.ofAll(meanings(q, on)))
		// The server expands sets after DISTINCT ON, so a second one would drop rows.
		if r.repeats && l.traitsOf(afterWhere(q))&returnsSet != 0 {
			return result{}, false
		}
	} else if len(q.DistinctClause) > 0 {
		r.repeats = !s.free.keepTogether(r.columns)
	}
	return r, l.local(afterWhere(q), outer.with(s.keys))
}

func (l locality) setResult(q *ast.SelectStmt, outer keys) (result, bool) {
	left, leftOK := l.subqueryResult(q.Larg, outer)
	right, rightOK := l.subqueryResult(q.Rarg, outer)
	if !leftOK || !rightOK || len(left.free) != len(right.free) || len(left.free) > 1 {
		return result{}, false
	}
	r := result{free: left.free}
	if len(r.free) == 1 {
		right.free[0].tiedTo = r.free[0] // each row comes from one arm
	}
	if len(left.columns) == len(right.columns) {
		for i, k := range left.columns {
			r.columns = append(r.columns, k.either(right.columns[i]))
		}
	}
	together := r.free.keepTogether(r.columns)
	if q.Op != ast.SetOperation_SETOP_UNION {
		return r, together
	}
	r.repeats = !q.All && !together
	return r, true
}

// local reports whether the shard of a row can evaluate expressions for it.
func (l locality) local(root syntax.Message, inScope keys) bool {
	ok := true
	walk(root, func(n *ast.Node) bool {
		switch link := n.GetSubLink(); {
		case !ok:
		case link != nil:
			ok = l.localSubquery(link, inScope, false)
		case n.GetSelectStmt() != nil:
			r, computed := l.subqueryResult(n.GetSelectStmt(), inScope)
			ok = computed && len(r.free) == 0
		default:
			ok = l.callTraits(n)&needsHome == 0
			return true
		}
		return false
	})
	return ok
}

// localConditions is local for conditions of which NULL and false have the same effect.
func (l locality) localConditions(conditions []*ast.Node, inScope keys) bool {
	return !slices.ContainsFunc(conditions, func(c *ast.Node) bool {
		if link := c.GetSubLink(); link != nil {
			return !l.localSubquery(link, inScope, true)
		}
		return !l.local(c, inScope)
	})
}

func (l locality) localSubquery(link *ast.SubLink, inScope keys, nullIsFalse bool) bool {
	r, ok := l.subqueryResult(link.Subselect.GetSelectStmt(), inScope)
	switch {
	case !ok || !l.local(link.Testexpr, inScope):
		return false
	case len(r.free) == 0:
		return true
	case len(r.free) > 1 || link.SubLinkType != ast.SubLinkType_ANY_SUBLINK ||
		len(link.OperName) > 0 && !isBuiltIn(link.OperName, "="):
		return false
	}
	// In key IN (select key ...), the rows of other shards are unequal. With a NULL on either side they would be
	// unknown.
	tested := []*ast.Node{link.Testexpr}
	if row := link.Testexpr.GetRowExpr(); row != nil {
		tested = row.Args
	}
	if len(tested) != len(r.columns) {
		return false
	}
	for i, k := range inScope.ofAll(tested) {
		found := r.columns[i]
		if k.joins(found) && found.anchor.root() == r.free[0] && (nullIsFalse || !k.nullable && !found.nullable) {
			return true
		}
	}
	return false
}
