package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/syntax"
)

// This file tells which rows a write locks.

// planWriteLocks sets Locking and LockRows for a write that is confined, and changes the rows that meet a condition.
func (p *planner) planWriteLocks(d dml, condition *ast.Node) {
	if p.limitsToOneRow(d.alias(), condition) {
		return
	}
	p.plan.Locking = LockWhole
	if !p.isRandom(list(slices.Concat(d.from, conjuncts(condition))...)) {
		rows := subselect(d.lockQuery(d.from, condition), &ast.Alias{Aliasname: "locked"})
		count := newSelect([]*ast.Node{expr("pg_catalog.count(*)")}, []*ast.Node{rows}, nil)
		p.plan.LockRows = new(p.print(selectNode(count)))
	}
}

// limitsToOneRow reports whether a condition gives one value to each column of a unique key of a table.
func (fs *facts) limitsToOneRow(alias string, condition *ast.Node) bool {
	single := slices.DeleteFunc(equalities(conjuncts(condition), alias), func(e equality) bool {
		return !fs.hasOneValue(e)
	})
	isFixed := func(index *pgcatalog.Relation) bool {
		hasOnlyColumns := len(index.Distinguishes) == len(index.Involves)
		return hasOnlyColumns && fixesAll(single, index.Distinguishes)
	}
	table := fs.tables[alias]
	return fixesAll(single, table.PrimaryKey) || slices.ContainsFunc(table.CrossUnique, isFixed)
}

func (fs *facts) hasOneValue(e equality) bool {
	if isCorrelated(e.value) || fs.traitsOf(e.value)&volatile != 0 {
		return false
	}
	if items := e.value.GetList().GetItems(); len(items) == 1 {
		literals, _ := fs.markers.holeOf(items[0].GetAConst()) // one marker may stand for a whole list
		return literals.first == literals.last
	}
	return e.condition.GetAExpr().GetKind() == ast.A_Expr_Kind_AEXPR_OP
}

// lockQuery returns a query that locks the rows of the target which meet a condition, as strongly as the write would.
func (d dml) lockQuery(from []*ast.Node, condition *ast.Node) *ast.SelectStmt {
	clause := &ast.LockingClause{
		LockedRels: []*ast.Node{{Node: &ast.Node_RangeVar{
			RangeVar: &ast.RangeVar{Relname: d.alias(), Inh: true, Relpersistence: "p"},
		}}},
		Strength: ast.LockClauseStrength_LCS_FORNOKEYUPDATE, WaitPolicy: ast.LockWaitPolicy_LockWaitBlock,
	}
	if d.statement.GetDeleteStmt() != nil {
		clause.Strength = ast.LockClauseStrength_LCS_FORUPDATE
	}
	q := newSelect([]*ast.Node{truth()}, slices.Concat(d.items()[:1], from), []*ast.Node{condition})
	q.LockingClause = []*ast.Node{{Node: &ast.Node_LockingClause{LockingClause: clause}}}
	return syntax.Clone(q)
}
