package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// write is what UPDATE and DELETE have in common. Its pointers lead into the statement.
type write struct {
	table       *ast.RangeVar
	with        **ast.WithClause
	assignments *[]*ast.Node
	from        []*ast.Node
	where       **ast.Node
	returning   *ast.ReturningClause
}

// items returns the target and the other relations.
func (w write) items() []*ast.Node {
	return append([]*ast.Node{{Node: &ast.Node_RangeVar{RangeVar: w.table}}}, w.from...)
}

// planWrite plans a write that each shard can run on its own rows, and refuses any other.
func (p *planner) planWrite(w dml) {
	table, statement := p.targetOf(w), w.statement
	if p.checkTarget(w.table.Relname, table); statement.GetInsertStmt() != nil {
		p.refuse("the INSERT cannot be split among the shards", "Use VALUES, or a plain INSERT ... SELECT.")
	}
	if p.binder.bindDML(w, nil); p.err != nil || len(p.questions) > 0 {
		return
	}
	p.plan.Target = table.OID
	p.plan.SkipsSelectPolicies = p.skipsSelectPolicies(w)
	if statement.GetMergeStmt() != nil {
		merger{p, statement.GetMergeStmt(), table}.planMerge(w)
		return
	}
	s, ok := p.locality.fromSpread(w.items(), conjuncts(*w.where), nil)
	computed := list(slices.Concat(*w.assignments, w.returning.GetExprs())...)
	p.checkWrite(statement, ok && len(s.free) == 1 && p.locality.local(computed, s.keys))
	if slices.ContainsFunc(*w.assignments, func(n *ast.Node) bool { return n.GetResTarget().Name == table.Column }) {
		p.checkMayRead(w)
	}
	p.plan.Unique = p.uniqueKeyOfWrite(w)
	p.confineQueries(statement)
	*w.where = p.confineFrom(w.items(), *w.where)
	p.planWriteLocks(w, *w.where)
	p.plan.ChangesOneRow = p.plan.Locking == LockAtOnce
	alias := w.table.Alias.Aliasname
	p.plan.Rekey = rekeyer{p.facts, w.write, table, alias}.rekey()
	for _, n := range *w.assignments {
		p.checkAssignment(n.GetResTarget(), alias, table)
	}
	p.plan.Volatile, p.plan.Changed = true, []string{table.Root}
	p.plan.Parts = []Part{{SQL: p.print(statement)}}
}

// checkWrite refuses a write that shards cannot run. local says that each has all rows which its own rows need.
func (p *planner) checkWrite(statement *ast.Node, local bool) {
	switch {
	case p.traitsOf(statement)&needsHome != 0:
		p.refuse("a write on several shards cannot use what only the home shard computes: home tables, sequences, "+
			"advisory locks, or a WITH query that is recursive or must be evaluated once",
			"Read the values first, and pass them as parameters.")
	case !local:
		p.refuse("a write on several shards can use other rows only if they have the same shard key, or are the same on "+
			"every shard", "Join on the shard key, or select the rows first and write them by their keys.")
	}
}

func (p *planner) checkTarget(name string, table bind.Relation) {
	switch {
	case table.Placement == bind.PlacedDependent:
		p.refuse("a write of "+name+" reaches a sharded table", "Name the table itself.")
	case table.Placement != bind.PlacedSharded:
		p.refuse("a write of "+name+", which is not sharded, cannot read several shards",
			"Read the values first, and pass them as parameters.")
	}
}

// checkAssignment refuses a default that a shard cannot compute, and makes an assignment of the shard key fail for each
// row that it would take to another shard. ORMs assign all columns, changed or not.
func (p *planner) checkAssignment(t *ast.ResTarget, alias string, table bind.Relation) {
	isDefault := t.Val.GetSetToDefault() != nil
	drawsID := func(c pgcatalog.Column) bool { return c.Name == t.Name && c.UsesSequence }
	old := columnRef(alias, table.Column)
	switch {
	case isDefault && slices.ContainsFunc(table.Columns, drawsID):
		p.refuseSequence(t.Name)
	case t.Name != table.Column || syntax.Equal(old, t.Val):
	case isDefault || t.Val.GetMultiAssignRef() != nil || len(t.Indirection) > 0:
		p.refuse("the statement may change the shard key "+t.Name, "Delete the old row and insert the new one.")
	case keyTypeName(table) != "":
		t.Val = expr("ringside.staying_key($1, $2)", old, trimmedKey(table, t.Val))
	case table.SameKey(table): // the text of the new value may not be that of the stored one, so any change fails
		t.Val = expr("ringside.same_key($1, $1 is not distinct from $2)", old, t.Val)
	default:
		// A value of any type can be assigned to text, but not compared with it.
		t.Val = expr(`ringside.same_key($1, $1::pg_catalog.text collate pg_catalog."C" is not distinct from
			$2::pg_catalog.text)`, old, t.Val)
	}
}

func (p *planner) refuseSequence(column string) {
	p.refuse("the default of "+column+" uses a sequence, which only the home shard has", "Call nextval first.")
}
