package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file has the rewrites that turn one write into another one, which the planners know. Each reports whether it has
// changed the statement.

// simplify applies them to a write in normal form.
func (s *stager) simplify(d dml) bool {
	changed := []bool{s.writeBaseTable(d), s.guardKey(d), s.valuesToSelect(d), selectToValues(d.statement)}
	return slices.Contains(changed, true)
}

// guardKey splits an assignment of several columns that has the shard key. In ON CONFLICT, which cannot move a row, it
// has the assignment fail for a row whose key would change.
func (s *stager) guardKey(d dml) (changed bool) {
	table, assignments := s.tables[d.alias()], *d.assignments
	conflict := d.statement.GetInsertStmt().GetOnConflictClause()
	if conflict != nil {
		assignments = conflict.TargetList
	}
	at := slices.IndexFunc(assignments, func(n *ast.Node) bool { return n.GetResTarget().Name == table.Column })
	if at < 0 {
		return false
	}
	key := assignments[at].GetResTarget()
	if changed = key.Val.GetMultiAssignRef().GetSource().GetSubLink() != nil; changed {
		s.splitAssignments(assignments)
	}
	old := columnRef(d.alias(), key.Name)
	if conflict == nil || key.Val.GetSetToDefault() != nil || key.Val.GetMultiAssignRef() != nil ||
		syntax.Equal(key.Val, old) || bind.KeptKey(key.Val) != nil {
		return changed
	}
	key.Val = expr(`ringside.same_key($1, $1::pg_catalog.text collate pg_catalog."C" is not distinct from
		$2::pg_catalog.text)`, old, key.Val)
	return true
}

// splitAssignments gives each column of SET (a, b) = (SELECT ...) a subquery of its own.
func (s *stager) splitAssignments(assignments []*ast.Node) {
	for _, n := range assignments {
		t := n.GetResTarget()
		several := t.Val.GetMultiAssignRef()
		q := several.GetSource().GetSubLink().GetSubselect().GetSelectStmt()
		if q == nil {
			continue
		}
		if s.traitsOf(q)&volatile != 0 || s.locality.picksFreely(q) {
			s.refuse("a write on several shards cannot set several columns from a subquery that may pick any row",
				"Order the subquery by a key, and leave volatile functions out.")
		}
		alias := numberedAlias(s.newAlias(""), int(several.Ncolumns))
		value := columnRef(alias.Aliasname, numbered(int(several.Colno)-1))
		one := newSelect([]*ast.Node{value}, []*ast.Node{subselect(syntax.Clone(q), alias)}, nil)
		t.Val = subLink(ast.SubLinkType_EXPR_SUBLINK, nil, one)
	}
}

// valuesToSelect turns VALUES of one row, which calls a function that returns a set, into SELECT.
func (s *stager) valuesToSelect(d dml) bool {
	q := d.statement.GetInsertStmt().GetSelectStmt().GetSelectStmt()
	if len(q.GetValuesLists()) != 1 {
		return false
	}
	row, sets := q.ValuesLists[0].GetList().Items, false
	walkLevel(list(row...), func(n *ast.Node) bool {
		sets = sets || s.callTraits(n)&returnsSet != 0
		return !sets
	})
	if !sets || slices.ContainsFunc(row, func(n *ast.Node) bool { return n.GetSetToDefault() != nil }) {
		return false
	}
	q.TargetList, q.ValuesLists = newSelect(row, nil, nil).TargetList, nil
	return true
}

// selectToValues turns SELECT of one row without tables into VALUES, which can set fields and elements.
func selectToValues(statement *ast.Node) bool {
	q := statement.GetInsertStmt().GetSelectStmt().GetSelectStmt()
	if len(q.GetTargetList()) == 0 {
		return false
	}
	plain := newSelect(nil, nil, nil)
	plain.TargetList = q.TargetList
	calls := false // which may return sets, or be aggregates
	walk(q, func(n *ast.Node) bool {
		calls = calls || n.GetFuncCall() != nil
		return !calls
	})
	if calls || !syntax.Equal(plain, q) {
		return false
	}
	q.ValuesLists, q.TargetList = []*ast.Node{{Node: &ast.Node_List{List: list(outputs(q)...)}}}, nil
	return true
}

// writeBaseTable has an INSERT, UPDATE or DELETE of a view that the server can update write the view's table.
func (s *stager) writeBaseTable(d dml) bool {
	view, alias := s.tables[d.alias()], d.alias()
	q := s.updatedQuery(d, view)
	if q == nil {
		return false
	}
	base := q.FromClause[0].GetRangeVar()
	values := map[string]*ast.Node{}
	for i, c := range view.Columns {
		values[c.Name] = outputs(q)[i]
	}
	stored := func(name *string) {
		id, _ := columnIDOf(values[*name])
		*name = id.name // the server has refused a write of a computed column
	}
	insert := d.statement.GetInsertStmt()
	if rows := insert.GetSelectStmt().GetSelectStmt(); rows != nil && len(insert.Cols) == 0 {
		for _, c := range view.Columns[:min(widthOf(rows), len(view.Columns))] {
			insert.Cols = append(insert.Cols, target(c.Name, nil))
		}
	}
	for _, n := range slices.Concat(*d.assignments, insert.GetCols(), insert.GetOnConflictClause().GetTargetList()) {
		stored(&n.GetResTarget().Name)
	}
	// Unlike an INSERT, an assignment takes the view's own default, and this view has none.
	walk(list(slices.Concat(*d.assignments, insert.GetOnConflictClause().GetTargetList())...), func(n *ast.Node) bool {
		if n.GetSetToDefault() != nil {
			take(n, expr("null"))
		}
		return true
	})
	for _, n := range insert.GetOnConflictClause().GetInfer().GetIndexElems() {
		if element := n.GetIndexElem(); element.Name != "" {
			stored(&element.Name)
		}
	}
	walk(d.statement, func(n *ast.Node) bool {
		of := aliasOf(n)
		if of != alias && of != "excluded" {
			return true
		}
		id, _ := columnIDOf(n)
		column, isStored := columnIDOf(values[id.name])
		switch {
		case values[id.name] == nil, of == "excluded" && !isStored:
			s.unsupported("the whole row or a computed column of the view " + view.Name + " in this place")
		case of == "excluded":
			take(n, columnRef(of, column.name))
		case values[id.name].GetAConst() != nil: // in ORDER BY or DISTINCT ON, a number would be a position
			take(n, coalesce(syntax.Clone(values[id.name])))
		default:
			take(n, syntax.Clone(values[id.name]))
		}
		return false
	})
	if d.changesRows() {
		*d.where = and(q.WhereClause, *d.where)
	}
	d.table.Schemaname, d.table.Relname, d.table.Inh, d.table.Alias = base.Schemaname, base.Relname, base.Inh, base.Alias
	s.plan.WritesView = true
	return true
}

// updatedQuery returns the definition of a view in normal form, if a write of it is no more than one of its table.
func (s *stager) updatedQuery(d dml, view bind.Relation) *ast.SelectStmt {
	if view.Placement != bind.PlacedDependent || view.Kind != "v" || view.Reacts || d.statement.GetMergeStmt() != nil ||
		slices.ContainsFunc(view.Columns, func(c pgcatalog.Column) bool { return c.Default }) {
		return nil
	}
	mention := &ast.Node{Node: &ast.Node_RangeVar{RangeVar: &ast.RangeVar{Relname: view.Name}}}
	s.binder.bindView(mention, view)
	q := mention.GetRangeSubselect().GetSubquery().GetSelectStmt()
	if q == nil || s.err != nil || len(q.FromClause) != 1 || len(outputs(q)) != len(view.Columns) ||
		s.tables[q.FromClause[0].GetRangeVar().GetAlias().GetAliasname()].Root == "" {
		return nil
	}
	if view.Checked && q.WhereClause != nil && d.statement.GetDeleteStmt() == nil {
		s.refuse("a write on several shards cannot apply the CHECK OPTION of the view "+view.Name, "Name the table itself.")
	}
	return q
}

// widthOf returns the number of a query's columns.
func widthOf(q *ast.SelectStmt) int {
	if rows := firstArm(q).ValuesLists; len(rows) > 0 {
		return len(rows[0].GetList().Items)
	}
	return len(outputs(q))
}
