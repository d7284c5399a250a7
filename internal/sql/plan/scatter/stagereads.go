package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// earlyReads moves all that some steps read from tables into one stage, which has one snapshot and precedes all writes.
type earlyReads struct {
	*stager
	stage Stage
}

// readAhead adds that stage, unless the steps read no table. With targets, an UPDATE or DELETE is also kept to the rows
// that it would have found then.
func (s *stager) readAhead(steps []step, targets bool) {
	r := earlyReads{stager: s, stage: Stage{Gives: s.parts}}
	var changes []dml
	for _, step := range steps {
		if s.traitsOf(step.statement)&locks != 0 {
			s.refuse("a statement on several shards cannot lock rows in a query that depends on its other parts",
				severalStatements)
		}
		d, writes := dmlOf(step.statement)
		if !writes {
			r.replaceQuery(step.statement.GetSelectStmt())
			continue
		}
		r.replaceWithin(d.asSelect(), d.alias())
		insert := d.statement.GetInsertStmt()
		if targets && (insert == nil || insert.OnConflictClause.GetAction() == ast.OnConflictAction_ONCONFLICT_UPDATE) {
			changes = append(changes, d)
		}
	}
	for i, d := range changes {
		r.keepToFoundRows(d, changes[:i], steps)
	}
	if len(r.stage.SQL) > 0 {
		s.plan.Stages = append(s.plan.Stages, r.stage)
	}
}

// add appends a query to the stage. Its rows are those of the last Part.
func (r *earlyReads) add(q *ast.SelectStmt) {
	r.stage.SQL = append(r.stage.SQL, r.print(selectNode(q)))
}

func (r *earlyReads) replaceQuery(q *ast.SelectStmt) {
	switch {
	case len(r.tablesIn(q)) == 0:
	case r.isIndependent(q) && !isOpen(q) && len(q.ValuesLists) == 0 && !slices.ContainsFunc(outputs(q), r.isRecord):
		r.add(r.replaceByRows(q, r.newPart()))
	default:
		r.regroup(q)
		r.replaceWithin(q, "")
	}
}

// replaceWithin replaces the tables of a query's own FROM clause, but for the target of a write, and then goes on with
// its subqueries.
func (r *earlyReads) replaceWithin(q *ast.SelectStmt, spared string) {
	if isSetOperation(q) {
		r.replaceQuery(q.Larg)
		r.replaceQuery(q.Rarg)
	}
	for _, f := range filteredItems(q) {
		if r.isTable(f.item) && f.alias() != spared {
			r.replaceTable(q, f)
		}
	}
	walkLevel(q, func(n *ast.Node) bool {
		if link := n.GetSubLink(); link != nil && len(r.tablesIn(link.Subselect)) > 0 {
			r.narrow(link.Subselect.GetSelectStmt(), link.SubLinkType)
		}
		if sub := n.GetSelectStmt(); sub != nil {
			r.replaceQuery(sub)
		}
		return true
	})
}

// replaceTable reads the rows of a table that can meet its conditions, with the columns that q uses.
func (r *earlyReads) replaceTable(q *ast.SelectStmt, f filteredItem) {
	conditions, out := r.ownConditions(f), &partial{alias: r.newAlias("")}
	table := &fragment{aliases: aliasSet{f.alias(): true}}
	for _, ref := range table.refsOutside(q, nil) {
		if isStar(ref) {
			r.binder.unknownColumns()
		}
		take(ref, out.column(ref))
	}
	if len(out.columns) == 0 {
		out.column(truth())
	}
	item := take(f.item, r.rowsOf(r.newPart(), out.alias, len(out.columns)))
	r.add(newSelect(out.columns, []*ast.Node{item}, conditions))
}

// keepToFoundRows takes a step that may change rows which exist, and those of that kind before it.
func (r *earlyReads) keepToFoundRows(d dml, earlier []dml, steps []step) {
	table := r.tables[d.alias()]
	isSame := func(other dml) bool { return r.rootOf(r.tables[other.alias()].Relation) == r.rootOf(table.Relation) }
	earlier = slices.DeleteFunc(slices.Clone(earlier), func(other dml) bool { return !isSame(other) })
	sharesTable := slices.ContainsFunc(steps, func(s step) bool {
		other, writes := dmlOf(s.statement)
		return writes && other.table != d.table && (isSame(other) || r.tables[other.alias()].Reacts)
	})
	switch {
	case d.statement.GetInsertStmt() != nil, r.namesItsRows(d) && !sharesTable:
		return
	case !d.changesRows() || len(table.PrimaryKey) == 0 ||
		slices.ContainsFunc(earlier, func(other dml) bool { return !other.changesRows() }):
		r.refuse("a statement on several shards cannot tell which rows of "+d.table.Relname+
			" are older than its WITH queries", severalStatements)
		return
	}
	r.checkMayRead(d)
	for _, other := range earlier {
		both := newSelect(nil, nil, nil)
		both.Op, both.Larg, both.Rarg = ast.SetOperation_SETOP_INTERSECT, r.candidates(other), r.candidates(d)
		r.stage.Overlaps = append(r.stage.Overlaps, r.newPart())
		r.add(both)
	}
	found, alias, n := r.candidates(d), r.newAlias(""), len(table.PrimaryKey)
	keys := selectFrom(alias, n, r.rowsOf(r.newPart(), alias, n))
	r.add(found)
	*d.where = and(*d.where, among(columnRefs(d.alias(), table.PrimaryKey), keys))
}

// candidates returns the query for the primary keys of all rows that an UPDATE or a DELETE may change.
func (r *earlyReads) candidates(d dml) *ast.SelectStmt {
	own := filteredItem{syntax.Clone(d.items()[0]), conjuncts(*d.where)}
	return newSelect(columnRefs(d.alias(), r.tables[d.alias()].PrimaryKey), []*ast.Node{own.item}, r.ownConditions(own))
}
