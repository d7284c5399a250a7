package scatter

import (
	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
)

// writesAtHome reports whether a relation has its only rows on the home shard.
func writesAtHome(table bind.Relation) bool {
	return !table.Copied && table.Placement != bind.PlacedSharded && table.Placement != bind.PlacedDependent
}

// planHomeWrite plans a write of such a relation as a query is gathered: the home shard runs it over the rows of Parts.
func planHomeWrite(p *planner, d dml) {
	if p.binder.bindDML(d, nil); p.err != nil || len(p.questions) > 0 {
		return
	}
	p.refuseGatheredVersions(d)
	q := d.asSelect()
	if rows := d.statement.GetInsertStmt().GetSelectStmt().GetSelectStmt(); rows != nil && len(rows.FromClause) > 0 &&
		q.WithClause == nil {
		gatherAll(p, rows) // for its lookups
	}
	if d.changesRows() {
		gatherAll(p, q)
	} else {
		p.refuseGatheredLocks(q)
		p.gather(q)
	}
	*d.where = q.WhereClause
	p.setFinal(d.statement)
	if d.changesRows() {
		*d.where = and(expr("(select ringside.open_barrier())"), *d.where)
		p.plan.OpeningFinal = new(p.print(d.statement))
	}
	p.plan.FinalWrites, p.plan.Volatile = true, true
	p.plan.FinalReads = d.statement.GetInsertStmt() == nil || p.readsTables(withoutTarget(q))
}

// withoutTarget returns the query of dml.asSelect for an INSERT, which reads no rows of its target by the snapshot.
func withoutTarget(q *ast.SelectStmt) *ast.SelectStmt {
	return &ast.SelectStmt{TargetList: q.TargetList, WithClause: q.WithClause}
}

// locksCopy reports whether a tree may lock rows of a reference table, which only the home shard's copy may have.
func (fs *facts) locksCopy(statement *ast.Node) (found bool) {
	walk(statement, func(n *ast.Node) bool {
		if q := n.GetSelectStmt(); q != nil {
			for _, f := range filteredItems(q) {
				for _, alias := range fs.tablesIn(f.item) {
					found = found || fs.tables[alias].Placement == bind.PlacedReference && len(locksOn(q, f.item)) > 0
				}
			}
		}
		return !found
	})
	return found
}
