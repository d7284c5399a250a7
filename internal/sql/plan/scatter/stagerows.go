package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file plans an UPDATE or a DELETE that uses other rows as one server runs it. A query finds the rows, with all
// that they take from elsewhere, in one snapshot. The write then takes the latest version of each by its primary key,
// checks its conditions again, and computes its new values from that version. So it loses no concurrent update, and
// meets no row that is newer than what its subqueries have seen.

// rowFinder moves the expressions of a write that its target's shard cannot compute into the query.
type rowFinder struct {
	*stager
	dml
	found partial
	// inputs compare the target's columns from which the query has computed something with their values of then.
	inputs []*ast.Node
}

func (s *stager) findRows(d dml) {
	table := s.tables[d.alias()]
	if len(table.PrimaryKey) == 0 || table.Placement != bind.PlacedSharded && !table.Copied || !s.usesOthers(d) {
		return
	}
	s.checkMayRead(d)
	f := rowFinder{stager: s, dml: d, found: partial{alias: s.newAlias("")}}
	query := syntax.Clone(newSelect(nil, d.items(), []*ast.Node{*d.where}))
	var same []*ast.Node
	for _, key := range columnRefs(d.alias(), table.PrimaryKey) {
		same = append(same, expr("$1 = $2", key, f.found.column(key)))
	}
	conditions := slices.Concat(same, f.recheck(conjuncts(*d.where)))
	s.splitAssignments(*d.assignments)
	f.move(list(*d.assignments...), false)
	f.move(list(d.returning.GetExprs()...), true)
	if len(f.inputs) > 0 {
		conditions = append(conditions,
			expr("case when $1 then ringside.unchanged($2) else false end", and(same...), and(f.inputs...)))
	}
	query.TargetList = newSelect(f.found.columns, nil, nil).TargetList
	from := []*ast.Node{s.rowsOf(s.read(query), f.found.alias, len(f.found.columns))}
	if len(f.inputs) > 0 {
		s.plan.Target = table.OID
		s.plan.LockRows = new(s.print(selectNode(d.lockQuery(from, and(same...)))))
	}
	*d.where = and(conditions...)
	if d.statement.GetUpdateStmt() != nil {
		d.statement.GetUpdateStmt().FromClause = from
	} else {
		d.statement.GetDeleteStmt().UsingClause = from
	}
}

// usesOthers reports whether a write has anything that a query could compute for it.
func (s *stager) usesOthers(d dml) (found bool) {
	walk(d.statement, func(n *ast.Node) bool {
		found = found || s.isTable(n) || s.callTraits(n)&needsHome != 0 ||
			(n.GetSelectStmt() != nil || n.GetRangeFunction() != nil) && s.traitsOf(n)&(volatile|picks|needsHome) != 0
		return !found
	})
	return found
}

// recheck returns what the write must check of the conditions that the query has applied.
func (f *rowFinder) recheck(conditions []*ast.Node) (again []*ast.Node) {
	for _, c := range conditions {
		switch joined := equalities([]*ast.Node{c}, f.alias()); {
		case !usedBy(c)[f.alias()]:
		case len(joined) > 0 && c.GetSubLink() != nil && len(joined) == len(f.ownColumns(c)):
			// One server compares the new version with the row of the subquery that the old one has matched.
			again = append(again, f.unchanged(c)...)
		case f.isForeign(c) || f.traitsOf(c)&volatile != 0:
			f.inputs = append(f.inputs, f.unchanged(c)...)
		default:
			f.move(c, false)
			again = append(again, c)
		}
	}
	return again
}

// isForeign reports whether the query must compute an expression as a whole.
func (f *rowFinder) isForeign(n *ast.Node) bool {
	if alias := aliasOf(n); alias != "" {
		return alias != f.alias()
	}
	if n.GetCaseExpr() == nil && n.GetCoalesceExpr() == nil {
		return n.GetSubLink() != nil || f.callTraits(n)&needsHome != 0
	}
	// A branch that is not taken must neither fail in its subquery, nor call its function.
	lazy := false
	walk(n, func(n *ast.Node) bool {
		lazy = lazy || n.GetSubLink() != nil || f.callTraits(n)&needsHome != 0
		return !lazy
	})
	return lazy
}

// move replaces the foreign expressions of a tree by columns of the query. returned says that they see the new row.
func (f *rowFinder) move(root syntax.Message, returned bool) {
	walk(root, func(n *ast.Node) bool {
		if !f.isForeign(n) {
			return true
		}
		if isStar(n) {
			f.binder.unknownColumns()
		}
		walkLevel(n, func(n *ast.Node) bool {
			if n.GetCollateClause() != nil { // as that of a column it would no longer prevail over others
				f.unsupported("COLLATE in a CASE or COALESCE that has a subquery")
			}
			return n.GetSubLink() == nil
		})
		if returned && slices.ContainsFunc(f.ownColumns(n), f.mayChange) {
			f.refuse("a write on several shards cannot return a subquery that uses its new values",
				"Return the values, and read the other rows in a statement of its own.")
		}
		f.inputs = append(f.inputs, f.unchanged(n)...)
		if f.traitsOf(n)&volatile == 0 {
			take(n, f.found.column(n))
			return false
		}
		ref := columnRef(f.found.alias, numbered(len(f.found.columns))) // two equal calls have two values
		f.found.columns = append(f.found.columns, take(n, ref))
		return false
	})
}

// ownColumns returns the references of an expression to the target.
func (f *rowFinder) ownColumns(n *ast.Node) []*ast.Node {
	return (&fragment{aliases: aliasSet{f.alias(): true}}).refsOutside(n, nil)
}

// unchanged returns the conditions that the target's columns in an expression have the values that the query has seen.
// They compare texts, since a type may lack equality.
func (f *rowFinder) unchanged(n *ast.Node) (conditions []*ast.Node) {
	for _, ref := range f.ownColumns(n) {
		if id, _ := columnIDOf(ref); !slices.Contains(f.tables[f.alias()].PrimaryKey, id.name) {
			text := expr(`$1::pg_catalog.text collate pg_catalog."default"`, ref)
			intern(&conditions, expr("$1 is not distinct from $2", text, f.found.column(text)))
		}
	}
	return conditions
}

// mayChange reports whether the write may give a column of its target, or the whole row, another value.
func (f *rowFinder) mayChange(ref *ast.Node) bool {
	id, isColumn := columnIDOf(ref)
	table := f.tables[f.alias()]
	for _, c := range table.Columns {
		isColumn = isColumn && !(c.Name == id.name && c.Generated)
	}
	return f.statement.GetUpdateStmt() != nil && (!isColumn || table.Reacts ||
		slices.ContainsFunc(*f.assignments, func(n *ast.Node) bool { return n.GetResTarget().Name == id.name }))
}
