package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/each"
	"ringside/internal/sql/syntax"
)

// This file plans a query that locks rows, and that no shard can compute from its own. One stage finds the rows without
// locks, one for each table locks them, and the last runs the query again for those rows alone. If one of them has
// changed so that it no longer qualifies, all stages are repeated, since LIMIT must get the next row in its place.

// lockedTable is a table whose rows the query locks.
type lockedTable struct {
	filteredItem
	clauses []*ast.Node // without their lists of tables
	keys    []*ast.Node // its primary key
}

// locksOn returns the locking clauses of a query that apply to an item of its FROM clause.
func locksOn(q *ast.SelectStmt, item *ast.Node) (clauses []*ast.Node) {
	for _, n := range q.LockingClause {
		listed := n.GetLockingClause().LockedRels
		if len(listed) == 0 || slices.ContainsFunc(listed, func(r *ast.Node) bool {
			return definedIn(item)[r.GetRangeVar().Relname]
		}) {
			n = syntax.Clone(n)
			n.GetLockingClause().LockedRels, clauses = nil, append(clauses, n)
		}
	}
	return clauses
}

// lockFoundRows rewrites q into the last stage. q may be nil.
func (s *stager) lockFoundRows(q *ast.SelectStmt) {
	tables := s.lockedTables(q)
	if len(tables) == 0 {
		return
	}
	skips := skipsLocked(q)
	q.LockingClause = nil
	order := sortedByValues(q)
	sortsBy := func(t lockedTable) bool {
		return (aliasSet{t.alias(): true}).cover(list(order...)) && s.traitsOf(list(order...))&subquery == 0
	}
	switch {
	case s.traitsOf(q)&locks != 0:
		s.refuseToLock("a subquery locks rows too")
	case s.isRandom(q) || s.traitsOf(afterWhere(q))&returnsSet != 0:
		s.refuseToLock("it calls a volatile function, or selects a set")
	case q.LimitOffset != nil:
		s.refuseToLock("it has OFFSET")
	case slices.ContainsFunc(tables, func(t lockedTable) bool { return skipsAny(t.clauses) }) &&
		(!skips || len(tables) > 1 || !sortsBy(tables[0])):
		s.refuseToLock("SKIP LOCKED applies to several tables, or it is sorted by another one")
	case skips && q.LimitCount != nil && s.mayRepeat(q, tables[0]):
		s.refuseToLock("it has SKIP LOCKED and LIMIT, and a join may repeat a row") // it would lock too many
	}

	keys := each.FlatMap(tables, func(t lockedTable) []*ast.Node { return t.keys })
	find := syntax.Clone(q)
	if find.TargetList, find.SortClause = newSelect(keys, nil, nil).TargetList, order; skips || !hasBounds(q) {
		find.SortClause, find.LimitCount, find.LimitOption = nil, nil, ast.LimitOption_LIMIT_OPTION_DEFAULT
	}
	found, first := s.read(find), 0
	for _, t := range tables {
		keysIn := func(part, columns int) *ast.Node {
			alias := s.newAlias("")
			rows := selectFrom(alias, columns, s.rowsOf(part, alias, columns))
			rows.TargetList = rows.TargetList[first:][:len(t.keys)]
			return among(t.keys, rows)
		}
		lock := newSelect(t.keys, []*ast.Node{t.item}, append(s.ownConditions(t.filteredItem), keysIn(found, len(keys))))
		if lock.LockingClause, lock.SortClause = t.clauses, order; len(order) == 0 || !sortsBy(t) {
			lock.SortClause = ascending(t.keys)
		}
		if skips {
			lock.LimitCount, lock.LimitOption = q.LimitCount, q.LimitOption
			found = s.read(lock)
		} else {
			s.addStep(step{selectNode(lock), -1})
		}
		q.WhereClause = and(q.WhereClause, keysIn(found, len(keys)))
		first += len(t.keys)
	}
	s.plan.Recounts = &found
}

// mayRepeat reports whether a query joins a table with an item that is not found by its primary key.
func (s *stager) mayRepeat(q *ast.SelectStmt, t lockedTable) bool {
	return slices.ContainsFunc(filteredItems(q), func(f filteredItem) bool {
		if f.item == t.item {
			return false
		}
		single := slices.DeleteFunc(equalities(f.conditions, f.alias()), func(e equality) bool {
			return e.condition.GetAExpr().GetKind() != ast.A_Expr_Kind_AEXPR_OP
		})
		return !s.isTable(f.item) || !fixesAll(single, s.tables[f.alias()].PrimaryKey)
	})
}

func (s *stager) refuseToLock(obstacle string) {
	s.refuse("a query that combines rows of different shard keys cannot lock rows if "+obstacle,
		"Select the keys first, then lock those rows with a plain SELECT.")
}

func (s *stager) lockedTables(q *ast.SelectStmt) (tables []lockedTable) {
	if len(q.GetLockingClause()) == 0 {
		return nil
	}
	for _, f := range filteredItems(q) {
		switch clauses, table := locksOn(q, f.item), s.tables[f.alias()]; {
		case len(clauses) == 0 || f.item.GetRangeFunction() != nil || len(s.tablesIn(f.item)) == 0:
		case !s.isTable(f.item) || len(table.PrimaryKey) == 0:
			s.refuseToLock("they are of a view, a subquery, or a table without a primary key")
		default:
			tables = append(tables, lockedTable{f, clauses, columnRefs(f.alias(), table.PrimaryKey)})
		}
	}
	return tables
}

func skipsAny(clauses []*ast.Node) bool {
	return slices.ContainsFunc(clauses, func(n *ast.Node) bool {
		return n.GetLockingClause().WaitPolicy == ast.LockWaitPolicy_LockWaitSkip
	})
}

// sortedByValues returns a copy of ORDER BY that does not depend on the select list.
func sortedByValues(q *ast.SelectStmt) (order []*ast.Node) {
	for i, value := range meanings(q, sortKeys(q)) {
		if value.GetAConst() == nil {
			by := syntax.Clone(q.SortClause[i])
			by.GetSortBy().Node, order = syntax.Clone(value), append(order, by)
		}
	}
	return order
}

func ascending(values []*ast.Node) (order []*ast.Node) {
	for _, value := range values {
		by := &ast.SortBy{
			Node: value, SortbyDir: ast.SortByDir_SORTBY_DEFAULT, SortbyNulls: ast.SortByNulls_SORTBY_NULLS_DEFAULT,
		}
		order = append(order, &ast.Node{Node: &ast.Node_SortBy{SortBy: by}})
	}
	return order
}
