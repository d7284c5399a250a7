package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file makes a step of each WITH query that writes or must be evaluated once. On one server all of them share a
// snapshot, so none sees what another has written, and constraints and AFTER triggers wait for the last.

const severalStatements = "Use several statements in a transaction."

// bindSteps brings a statement into the normal form, and returns its steps, of which it is itself the last.
func (s *stager) bindSteps(statement *ast.Node) (steps []step) {
	d, writes := dmlOf(statement)
	q := statement.GetSelectStmt()
	if q == nil && !writes {
		return []step{{statement, -1}}
	}
	clause := d.with
	if q != nil {
		clause = &q.WithClause
	}
	var sc *scope
	for _, n := range inOrderOfUse(*clause) {
		c := n.GetCommonTableExpr()
		name, part := c.Ctename, s.parts
		if write, ok := dmlOf(c.Ctequery); ok {
			w := &withQuery{columns: withColumns(c, s.binder.bindDML(write, sc))}
			sc = &scope{outer: sc, with: map[string]*withQuery{name: w}}
		} else if sc = s.binder.bindWith(new(&ast.WithClause{Ctes: []*ast.Node{n}}), sc); s.err != nil ||
			sc.with[name].query != nil {
			continue // each mention gets a copy
		}
		sc.with[name].name = s.markers.part(s.newPart())
		steps = append(steps, step{c.Ctequery, part})
	}
	if *clause = nil; q != nil {
		s.binder.bindSelect(q, sc)
	} else {
		s.binder.bindDML(d, sc)
	}
	return s.withoutUnused(append(steps, step{statement, -1}))
}

// withoutUnused drops the reads whose rows no step uses, as a server does, and has such writes give none.
func (s *stager) withoutUnused(steps []step) (kept []step) {
	used := map[string]bool{}
	for i, step := range slices.Backward(steps) {
		if i < len(steps)-1 && !used[s.markers.part(step.gives)] {
			if step.gives = -1; step.statement.GetSelectStmt() != nil {
				continue
			}
		}
		kept = slices.Insert(kept, 0, step)
		for _, name := range unqualifiedNames(step.statement) {
			used[name] = true
		}
	}
	return kept
}

func unqualifiedNames(root syntax.Message) (names []string) {
	walk(root, func(n *ast.Node) bool {
		if r := n.GetRangeVar(); r != nil && r.Schemaname == "" {
			names = append(names, r.Relname)
		}
		return true
	})
	return names
}

// inOrderOfUse returns the queries of a clause as they would be written without RECURSIVE: each follows those that it
// uses, and one that uses itself has a RECURSIVE clause of its own. with may be nil.
func inOrderOfUse(with *ast.WithClause) (ordered []*ast.Node) {
	if !with.GetRecursive() {
		return with.GetCtes()
	}
	seen := map[*ast.Node]bool{}
	var visit func(*ast.Node)
	visit = func(n *ast.Node) {
		if seen[n] {
			return
		}
		seen[n] = true
		c := n.GetCommonTableExpr()
		names := unqualifiedNames(c.Ctequery)
		for _, other := range with.Ctes {
			if slices.Contains(names, other.GetCommonTableExpr().Ctename) {
				visit(other)
			}
		}
		if slices.Contains(names, c.Ctename) {
			self := &ast.RangeVar{Relname: c.Ctename, Inh: true, Relpersistence: "p"}
			q := newSelect([]*ast.Node{star(c.Ctename)}, []*ast.Node{{Node: &ast.Node_RangeVar{RangeVar: self}}}, nil)
			q.WithClause = &ast.WithClause{Recursive: true, Ctes: []*ast.Node{n}}
			outer := &ast.CommonTableExpr{Ctename: c.Ctename, Ctequery: selectNode(q)}
			n = &ast.Node{Node: &ast.Node_CommonTableExpr{CommonTableExpr: outer}}
		}
		ordered = append(ordered, n)
	}
	for _, n := range with.Ctes {
		visit(n)
	}
	return ordered
}

// footprint is what the writes of some steps may have changed.
type footprint struct {
	targets  []uint32 // the roots of their tables
	unread   []dml    // the writes whose rows no step uses, which one server runs after all others
	cascades []uint32 // those of the tables that the actions of foreign keys change
	triggers bool     // which may change anything
	after    string   // a table with a trigger or rule that one server would run after all steps
}

// orderSteps makes steps that run one after the other do what they would do at once.
func (s *stager) orderSteps(steps []step) {
	var done footprint
	searches, seesWrites := 0, false
	for _, step := range steps {
		reads := s.tablesIn(step.statement)
		d, writes := dmlOf(step.statement)
		if len(reads) > 0 || writes && d.statement.GetInsertStmt() == nil && !s.namesItsRows(d) {
			searches++
		}
		seesWrites = seesWrites || slices.ContainsFunc(reads, func(alias string) bool { return s.mayDiffer(alias, done) })
		if len(done.targets) > 0 {
			s.refuseStableCalls(step.statement)
		}
		if writes {
			seesWrites = seesWrites || d.changesRows() && s.mayDiffer(d.alias(), done)
			s.checkWriteAfter(d, done)
			if s.addWrite(&done, d); step.gives < 0 {
				done.unread = append(done.unread, d)
			}
		}
	}
	if searches > 1 || seesWrites {
		s.readAhead(steps, true)
	}
}

// namesItsRows reports whether an UPDATE or DELETE has the primary keys of its rows. Like one server it then takes
// their latest versions, so that its snapshot does not matter.
func (s *stager) namesItsRows(d dml) bool {
	return fixesAll(equalities(conjuncts(*d.where), d.alias()), s.tables[d.alias()].PrimaryKey)
}

// rootOf returns the OID of a table, or of the one that it is a partition or child of. It is 0 for an unknown one.
func (s *stager) rootOf(table *pgcatalog.Relation) uint32 {
	for len(table.Parents) > 0 && s.in.Schema.ByOID(table.Parents[0]) != nil {
		table = s.in.Schema.ByOID(table.Parents[0])
	}
	return table.OID
}

// mayDiffer reports whether a read of a table may see what the writes have done.
func (s *stager) mayDiffer(alias string, done footprint) bool {
	table := s.tables[alias]
	root := s.rootOf(table.Relation)
	return len(done.targets) > 0 && (done.triggers || table.RunsCode) ||
		slices.Contains(done.targets, root) || slices.Contains(done.cascades, root)
}

func (s *stager) checkWriteAfter(d dml, done footprint) {
	root := s.rootOf(s.tables[d.alias()].Relation)
	insert := d.statement.GetInsertStmt()
	// Two plain INSERTs conflict in either order. One that runs too early fails, but with ON CONFLICT it would skip a row.
	decidesConflicts := func(earlier dml) bool {
		other := earlier.statement.GetInsertStmt()
		insertsLate := insert != nil && (other == nil || insert.OnConflictClause != nil)
		return s.rootOf(s.tables[earlier.alias()].Relation) == root && (insertsLate || other.GetOnConflictClause() != nil)
	}
	switch action := insert.GetOnConflictClause().GetAction(); {
	case done.after != "":
		s.refuse("a statement on several shards cannot go on writing after its WITH query has written "+done.after+
			", which has a rule or an AFTER trigger", severalStatements)
	case slices.Contains(done.cascades, root):
		s.refuse("a statement on several shards cannot write "+d.table.Relname+
			" after its WITH query has changed that table by a foreign key", severalStatements)
	case slices.Contains(done.targets, root) &&
		(action == ast.OnConflictAction_ONCONFLICT_UPDATE || insert == nil && !d.changesRows()):
		s.refuse("a statement on several shards cannot run MERGE or ON CONFLICT DO UPDATE on "+d.table.Relname+
			" after its WITH query has written that table", severalStatements)
	case slices.ContainsFunc(done.unread, decidesConflicts):
		s.refuse("a statement on several shards cannot write "+d.table.Relname+
			" beside a WITH query that writes that table and is not read", severalStatements)
	}
}

func (s *stager) addWrite(done *footprint, d dml) {
	table := s.tables[d.alias()]
	events := pgcatalog.OnAny
	switch insert := d.statement.GetInsertStmt(); {
	case d.statement.GetDeleteStmt() != nil:
		events = pgcatalog.OnDelete
	case d.statement.GetUpdateStmt() != nil:
		events = pgcatalog.OnUpdate
	case insert != nil && insert.OnConflictClause.GetAction() != ast.OnConflictAction_ONCONFLICT_UPDATE:
		events = pgcatalog.OnInsert
	}
	done.targets = append(done.targets, s.rootOf(table.Relation))
	done.triggers = done.triggers || table.OID != 0 && s.in.Schema.RunsTriggers(s.in.Path, bind.RelationName(d.table))
	seen := map[*pgcatalog.Relation]pgcatalog.Events{}
	var follow func(*pgcatalog.Relation, pgcatalog.Events)
	follow = func(r *pgcatalog.Relation, events pgcatalog.Events) {
		if events &^= seen[r]; events == 0 {
			return
		}
		seen[r] |= events
		if r.Kind == "v" || slices.ContainsFunc(r.Code, func(c pgcatalog.Code) bool {
			return c.Events&events != 0 && (c.Kind == "rule" || c.Kind == "trigger" && !c.Before && !c.Deferrable)
		}) {
			done.after = r.Name
		}
		for _, child := range s.in.Schema.Children(r) {
			follow(child, events)
		}
		for _, a := range r.Actions {
			if other := s.in.Schema.ByOID(a.Table); other != nil && a.After&events != 0 {
				done.cascades = append(done.cascades, s.rootOf(other))
				follow(other, a.Causes)
			}
		}
	}
	follow(table.Relation, events)
}

// refuseStableCalls refuses functions that on one server would read the tables as they were before all writes.
func (s *stager) refuseStableCalls(statement *ast.Node) {
	walk(statement, func(n *ast.Node) bool {
		call := n.GetFuncCall()
		if call != nil && slices.ContainsFunc(s.function(call).Overloads, func(f *pgcatalog.Function) bool {
			return isUsers(f) && f.Volatility == "s"
		}) {
			s.refuse("a statement on several shards cannot call the STABLE function "+lastName(call.Funcname)+
				" after its WITH query has written", severalStatements)
		}
		return true
	})
}
