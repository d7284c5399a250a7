package scatter

import (
	"slices"
	"strconv"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// binder resolves the names of one statement, and brings its tree into the normal form.
type binder struct {
	*facts
	mentions map[string]int // see countMentions
	spare    int            // how many more nodes may be inlined
}

func newBinder(f *facts, statement *ast.Node) *binder {
	b := &binder{facts: f, mentions: map[string]int{}, spare: freeNodes + ownCopies*countNodes(statement)}
	b.countMentions(statement)
	return b
}

// bindSelect brings a query into the normal form of the package comment. It returns the names of its columns, among
// which an empty one stands for any number of unknown columns.
func (b *binder) bindSelect(q *ast.SelectStmt, outer *scope) (names []string) {
	if q.IntoClause != nil {
		b.unsupported("SELECT INTO")
	}
	sc := &scope{outer: b.bindWith(&q.WithClause, outer)}
	switch {
	case isSetOperation(q):
		names = b.bindSelect(q.Larg, sc)
		b.bindSelect(q.Rarg, sc)
		for _, key := range sortKeys(q) {
			if at := slices.Index(names, bareName(key)); at >= 0 && bareName(key) != "" {
				take(key, integer(at+1))
			}
		}
		b.bindExprs(list(q.SortClause...), sc)
	case len(q.ValuesLists) > 0:
		for _, row := range q.ValuesLists {
			row.GetList().Items = b.bindRow(row.GetList().Items, sc)
		}
		for i := range q.ValuesLists[0].GetList().Items {
			names = append(names, "column"+strconv.Itoa(i+1))
		}
		b.bindExprs(list(q.SortClause...), sc)
	default:
		sc.sources = b.bindFrom(q.FromClause, nil, sc.outer)
		names = b.bindOutputs(q, sc)
		b.bindExprs(list(slices.Concat(q.WindowClause, []*ast.Node{q.WhereClause, q.HavingClause})...), sc)
		b.bindLocking(q, sc)
		b.checkAggregates(q)
		b.dropUnusedOrders(q)
	}
	b.bindExprs(bounds(q), sc)
	if isOpen(q) && len(q.SortClause)+len(q.GroupClause)+len(q.DistinctClause) > 0 {
		b.unknownColumns()
	}
	return names
}

// bareName returns the name that an expression consists of, or nothing.
func bareName(n *ast.Node) string {
	if fields := n.GetColumnRef().GetFields(); len(fields) == 1 {
		return fields[0].GetString_().GetSval()
	}
	return ""
}

// bindOutputs binds the select list, and the clauses that may refer to it.
func (b *binder) bindOutputs(q *ast.SelectStmt, sc *scope) []string {
	var names []string
	var written []*ast.Node
	q.TargetList, names, written = b.bindTargets(q.TargetList, sc)
	bindKey := func(key *ast.Node, byName bool) {
		if position(key) >= 0 {
			return
		}
		at := -1
		if byName && bareName(key) != "" {
			at = slices.Index(names, bareName(key))
		}
		if at < 0 {
			// Two copies of a subquery get different aliases, after which the server would not take them for one.
			at = indexOf(written, key)
		}
		if at < 0 {
			b.bindExprs(key, sc)
			at = indexOf(outputs(q), key)
		}
		if at >= 0 {
			take(key, integer(at+1))
		}
	}
	for _, key := range slices.Concat(sortKeys(q), distinctOn(q)) {
		bindKey(key, true)
	}
	for _, key := range groupKeys(q.GroupClause) {
		// Here a column of FROM comes before one of the select list.
		name := bareName(key)
		value, open := sc.column(name)
		if at := slices.Index(names, name); name != "" && at >= 0 && len(open) > 0 && written[at].GetColumnRef() == nil {
			b.refuse("the statement needs several shards, and "+syntax.Quote(name)+" in GROUP BY may have two meanings",
				"Write its position in the select list.")
		}
		bindKey(key, value == nil)
	}
	return names
}

// bindTargets binds a select list or RETURNING. written has each expression as the client wrote it, or nil.
func (b *binder) bindTargets(list []*ast.Node, sc *scope) (targets []*ast.Node, names []string, written []*ast.Node) {
	for _, n := range list {
		t := n.GetResTarget()
		if ref := t.Val.GetColumnRef(); ref != nil && isStar(t.Val) {
			for _, c := range b.expand(ref, sc) {
				targets, names, written = append(targets, named(c.name, c.value)), append(names, c.name), append(written, nil)
			}
			continue
		}
		name := t.Name
		if name == "" && !isStar(t.Val) {
			name = columnName(t.Val)
		}
		written = append(written, syntax.Clone(t.Val))
		b.bindExprs(t.Val, sc)
		targets, names = append(targets, named(name, t.Val)), append(names, name)
	}
	return targets, names, written
}

// named returns an item of a select list, with AS if it needs that to have its name.
func named(name string, value *ast.Node) *ast.Node {
	if name == columnName(value) {
		name = ""
	}
	return target(name, value)
}

// bindRow binds the values of ROW or VALUES, among which name.* stands for several.
func (b *binder) bindRow(values []*ast.Node, sc *scope) (bound []*ast.Node) {
	for _, v := range values {
		if ref := v.GetColumnRef(); ref != nil && isStar(v) {
			for _, c := range b.expand(ref, sc) {
				bound = append(bound, c.value)
			}
			continue
		}
		b.bindExprs(v, sc)
		bound = append(bound, v)
	}
	return bound
}

func (b *binder) bindExprs(root syntax.Message, sc *scope) {
	walk(root, func(n *ast.Node) bool {
		if constant := b.clockValue(n); constant != nil {
			take(n, constant)
			return false
		}
		switch e := n.Node.(type) {
		case *ast.Node_ColumnRef:
			take(n, b.resolve(n, sc))
		case *ast.Node_SelectStmt:
			b.bindSelect(e.SelectStmt, sc)
		case *ast.Node_RowExpr:
			e.RowExpr.Args = b.bindRow(e.RowExpr.Args, sc)
		case *ast.Node_CurrentOfExpr:
			b.unsupported("WHERE CURRENT OF")
		case *ast.Node_FuncCall:
			b.checkCall(e.FuncCall)
			return true
		default:
			return true
		}
		return false
	})
}

func (b *binder) bindLocking(q *ast.SelectStmt, sc *scope) {
	for _, n := range q.LockingClause {
		b.plan.Volatile = true
		locked := n.GetLockingClause().LockedRels
		// The clause spares a WITH query, but not the subquery that has taken its place.
		if len(locked) == 0 && slices.ContainsFunc(sc.sources, func(s *source) bool { return s.with }) {
			b.refuse("a query that locks rows on several shards and uses WITH must name the tables to lock",
				"Write FOR UPDATE OF table.")
		}
		for _, r := range locked {
			if s := sc.source(syntax.NameList(r.GetRangeVar().Relname)); s != nil {
				r.GetRangeVar().Relname = s.alias
			}
		}
	}
}

// checkAggregates refuses an aggregate that is written in a subquery but belongs to a query around it.
func (b *binder) checkAggregates(q *ast.SelectStmt) {
	walkLevel(q, func(n *ast.Node) bool {
		if b.isAggregate(n) || n.GetGroupingFunc() != nil {
			if used := usedBy(n); len(used) > 0 && used.within(definedIn(list(q.FromClause...))) == 0 {
				b.unsupported("an aggregate in a subquery over the columns of an outer query")
			}
		}
		return true
	})
}

// dropUnusedOrders takes ORDER BY from the subqueries in FROM where it cannot show in the result. Elsewhere it stays:
// applications rely on it, as in select json_agg(s) from (select ... order by ...) s.
func (b *binder) dropUnusedOrders(q *ast.SelectStmt) {
	if len(q.SortClause) == 0 && !b.isGrouped(q) || len(partitions(q)) > 0 || len(distinctOn(q)) > 0 ||
		slices.ContainsFunc(b.aggregatesOf(q), func(n *ast.Node) bool { return b.combinable(n) == "" }) {
		return
	}
	walkLevel(list(q.FromClause...), func(n *ast.Node) bool {
		if sub := n.GetRangeSubselect().GetSubquery().GetSelectStmt(); sub != nil && !hasBounds(sub) &&
			len(distinctOn(sub)) == 0 && !slices.ContainsFunc(sortKeys(sub), b.shapesRows) {
			sub.SortClause = nil
		}
		return true
	})
}

// shapesRows reports whether an expression changes the number of rows of its query, even if it is only sorted by.
func (b *binder) shapesRows(e *ast.Node) (found bool) {
	walkLevel(e, func(n *ast.Node) bool {
		found = found || b.isAggregate(n) || b.callTraits(n)&returnsSet != 0
		return !found
	})
	return found
}

// bindChange binds an UPDATE or a DELETE, and returns the names of the columns of RETURNING.
func (b *binder) bindChange(w write, table bind.Relation, outer *scope) (names []string) {
	// The table comes first, so that it keeps its name.
	own := b.bindTable(w.table, table)
	sc := &scope{outer: b.bindWith(w.with, outer)}
	sc.sources = append([]*source{own}, b.bindFrom(w.from, nil, sc.outer)...)
	b.bindExprs(list(slices.Concat(*w.assignments, []*ast.Node{*w.where})...), sc)
	names = b.bindReturning(w.returning, own, sc)
	unpackAssignments(*w.assignments)
	return names
}

// unpackAssignments turns (a, b) = (x, y) into a = x, b = y.
func unpackAssignments(assignments []*ast.Node) {
	for _, n := range assignments {
		t := n.GetResTarget()
		several := t.Val.GetMultiAssignRef()
		if values := several.GetSource().GetRowExpr().GetArgs(); several != nil && len(values) == int(several.Ncolumns) {
			t.Val = values[several.Colno-1]
		}
	}
}
