package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
)

// dml is an INSERT, UPDATE, DELETE or MERGE, as far as these are alike. Its nodes are those of the statement.
type dml struct {
	write
	statement *ast.Node
	// others are the clauses that write lacks: the rows and ON CONFLICT of an INSERT, or ON and WHEN of a MERGE.
	others []*ast.Node
}

// dmlOf reports false for any other statement.
func dmlOf(statement *ast.Node) (dml, bool) {
	d := dml{statement: statement, write: write{assignments: new([]*ast.Node), where: new(*ast.Node)}}
	switch n := statement.Node.(type) {
	case *ast.Node_UpdateStmt:
		u := n.UpdateStmt
		d.table, d.with, d.returning = u.Relation, &u.WithClause, u.ReturningClause
		d.assignments, d.from, d.where = &u.TargetList, u.FromClause, &u.WhereClause
	case *ast.Node_DeleteStmt:
		del := n.DeleteStmt
		d.table, d.with, d.returning = del.Relation, &del.WithClause, del.ReturningClause
		d.from, d.where = del.UsingClause, &del.WhereClause
	case *ast.Node_InsertStmt:
		i := n.InsertStmt
		d.table, d.with, d.returning = i.Relation, &i.WithClause, i.ReturningClause
		conflict := i.OnConflictClause
		d.others = slices.Concat(i.Cols, conflict.GetTargetList(), []*ast.Node{i.SelectStmt, conflict.GetWhereClause()})
	case *ast.Node_MergeStmt:
		m := n.MergeStmt
		d.table, d.with, d.returning = m.Relation, &m.WithClause, m.ReturningClause
		d.from, d.others = []*ast.Node{m.SourceRelation}, append([]*ast.Node{m.JoinCondition}, m.MergeWhenClauses...)
	default:
		return d, false
	}
	d.others = slices.DeleteFunc(d.others, func(n *ast.Node) bool { return n == nil })
	return d, true
}

// changesRows reports whether it is an UPDATE or a DELETE.
func (d dml) changesRows() bool {
	return d.statement.GetUpdateStmt() != nil || d.statement.GetDeleteStmt() != nil
}

// alias returns that of the target, in the normal form.
func (d dml) alias() string { return d.table.Alias.Aliasname }

// asSelect returns a query that has all nodes of the statement, so that code which rewrites queries can rewrite them.
// It is no valid SQL. The caller must copy its WHERE clause back.
func (d dml) asSelect() *ast.SelectStmt {
	q := newSelect(slices.Concat(*d.assignments, d.others, d.returning.GetExprs()), d.items(), nil)
	q.WithClause, q.WhereClause = *d.with, *d.where
	return q
}

// targetOf returns the relation that a statement writes.
func (fs *facts) targetOf(d dml) bind.Relation {
	table, _ := fs.in.Schema.Lookup(fs.in.Path, d.table.Schemaname, d.table.Relname)
	return table
}

// bindDML brings a write into the normal form, and returns the names of the columns of RETURNING.
func (b *binder) bindDML(d dml, outer *scope) (names []string) {
	if d.changesRows() {
		return b.bindChange(d.write, b.targetOf(d), outer)
	}
	b.aliases["excluded"] = true
	own := b.bindTable(d.table, b.targetOf(d))
	outer = b.bindWith(d.with, outer)
	sc := &scope{outer: outer, sources: []*source{own}}
	if m := d.statement.GetMergeStmt(); m != nil {
		sc = b.bindActions(m, sc)
	} else {
		b.bindInsert(d.statement.GetInsertStmt(), sc)
	}
	return b.bindReturning(d.returning, own, sc)
}

// bindInsert takes the scope that has the target alone.
func (b *binder) bindInsert(i *ast.InsertStmt, target *scope) {
	b.bindExprs(list(append(slices.Clip(i.Cols), i.SelectStmt)...), target.outer)
	conflict := i.OnConflictClause
	if conflict == nil {
		return
	}
	own := target.sources[0]
	excluded := otherRowOf(own, "excluded", "excluded")
	b.bindExprs(conflict, &scope{outer: target.outer, sources: []*source{own, excluded}})
	unpackAssignments(conflict.TargetList)
}

// bindActions binds the source and the WHEN clauses of a MERGE. It takes the scope that has the target alone, and
// returns the one that has both.
func (b *binder) bindActions(m *ast.MergeStmt, target *scope) *scope {
	from := &scope{outer: target.outer, sources: b.bindItem(m.SourceRelation, nil, target.outer)}
	both := &scope{outer: target.outer, sources: slices.Concat(from.sources, target.sources)}
	b.bindExprs(m.JoinCondition, both)
	for _, n := range m.MergeWhenClauses {
		switch when := n.GetMergeWhenClause(); when.MatchKind {
		case ast.MergeMatchKind_MERGE_WHEN_NOT_MATCHED_BY_TARGET:
			values := when.Values
			when.Values = nil
			b.bindExprs(when, from)
			when.Values = b.bindRow(values, from)
		case ast.MergeMatchKind_MERGE_WHEN_NOT_MATCHED_BY_SOURCE:
			b.bindExprs(when, target)
			unpackAssignments(when.TargetList)
		default:
			b.bindExprs(when, both)
			unpackAssignments(when.TargetList)
		}
	}
	return both
}

// skipsSelectPolicies reports whether the target has row security, and the write reads no column of it. A server then
// does not apply the policies for SELECT.
func (fs *facts) skipsSelectPolicies(d dml) bool {
	own := list(slices.Concat(conjuncts(*d.where), *d.assignments, d.others, d.returning.GetExprs())...)
	return fs.tables[d.alias()].RowSecurity && !usedBy(own)[d.alias()] && !fs.usesVersions(own)
}

// checkMayRead precedes a rewrite that has an UPDATE or a DELETE read a key of its target.
func (fs *facts) checkMayRead(d dml) {
	if fs.skipsSelectPolicies(d) {
		fs.refuse("a write on several shards must read the keys of "+d.table.Relname+
			", and its row security might hide rows then", "Add a condition on its columns, or pass the values as parameters.")
	}
}
