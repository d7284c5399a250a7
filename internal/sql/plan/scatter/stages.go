package scatter

import (
	"fmt"
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// This file plans a statement that no shard can run on its own rows as several simpler ones. Each Stage is ordinary
// SQL, which the engine routes and plans again, so it may have stages itself. Later stages have the rows of earlier
// ones in the place of a Part. The other files stage*.go have the rewrites.

// Stage is one statement of a plan that has several.
type Stage struct {
	// SQL has one statement, or several SELECTs that must run as one, so that they have one snapshot on each shard.
	SQL []Template
	// Gives is the index in Fill.Parts for the rows of the first of SQL; those of the others follow. It is -1 if no
	// later stage uses them. The rows and the tag of the last stage are the answer.
	Gives int
	// Writes says that it is a write. Shape is then a SELECT that has the columns of its RETURNING, if these are used.
	Writes bool
	Shape  *Template
	// Overlaps are indexes in Fill.Parts. If one of these has a row, two writes would change that row.
	Overlaps []int
}

// Creation is what CREATE TABLE AS does besides its query, which is the only Stage.
type Creation struct {
	Schema, Name string   // of the new table; Schema is empty if the statement leaves it to the search path
	SQL          Template // creates the table without rows
}

func (p *GenericPlan) describeStages() (lines []string) {
	for i, stage := range p.Stages {
		for j, sql := range stage.SQL {
			gives := ""
			if stage.Gives >= 0 {
				gives = fmt.Sprint(", giving part ", stage.Gives+j+1)
			}
			lines = append(lines, fmt.Sprintf("stage %d%s: %s", i+1, gives, sql))
		}
	}
	for _, parent := range p.Parents {
		lines = append(lines, "lock the same rows in each copy of "+parent.Table)
	}
	if p.Recounts != nil {
		lines = append(lines, fmt.Sprintf("again if the answer has fewer rows than part %d", *p.Recounts+1))
	}
	if p.Creates != nil {
		lines = append(lines, fmt.Sprintf("store the rows on the home shard: %s", p.Creates.SQL))
	}
	return lines
}

// stager rewrites the tree of one statement into stages. It adds none if that would not help.
type stager struct {
	*planner
	parts int // that the stages give
}

// step is a statement that will be a Stage.
type step struct {
	statement *ast.Node
	gives     int // as in Stage
}

func (s *stager) planStages(statement *ast.Node) {
	if s.planCreation(statement) || s.planParentLocks(statement.GetSelectStmt()) {
		return
	}
	d, writes := dmlOf(statement)
	changed := statement.GetInsertStmt().GetWithClause() != nil // each mention gets a copy, which shards can evaluate
	steps := s.bindSteps(statement)
	s.refuseStagedVersions(steps)
	for _, step := range steps {
		if write, ok := dmlOf(step.statement); ok && s.err == nil && len(s.questions) == 0 {
			changed = s.simplify(write) || changed
		}
	}
	if s.err != nil || len(s.questions) > 0 {
		return
	}
	s.plan.Volatile = true
	for _, step := range steps {
		s.readChosenRows(step.statement)
	}
	switch changed = changed || len(s.plan.Stages) > 0; {
	case len(steps) > 1:
		s.orderSteps(steps)
	case changed: // the statement is planned again, and may then need nothing more
	case !writes:
		s.lockFoundRows(statement.GetSelectStmt())
	case d.changesRows():
		s.findRows(d)
	default:
		s.readAhead(steps, false)
	}
	if changed || len(steps) > 1 || len(s.plan.Stages) > 0 {
		for _, step := range steps {
			if s.parts > 0 {
				s.refuseCallsByDomain(step.statement)
			}
			s.addStep(step)
		}
	}
}

// newPart returns the index for the rows of a stage.
func (s *stager) newPart() int {
	s.parts++
	return s.parts - 1
}

// read adds a stage that runs a query, and returns its Part.
func (s *stager) read(q *ast.SelectStmt) int {
	part := s.newPart()
	s.addStep(step{selectNode(q), part})
	return part
}

func (s *stager) addStep(step step) {
	stage := Stage{SQL: []Template{s.print(step.statement)}, Gives: step.gives}
	if d, writes := dmlOf(step.statement); writes {
		if stage.Writes = true; step.gives >= 0 {
			shape := newSelect(valuesOf(d.returning.Exprs), d.items(), nil)
			shape.WithClause = *d.with
			stage.Shape = new(s.print(selectNode(shape)))
		}
	}
	s.plan.Stages = append(s.plan.Stages, stage)
}

// rowsOf returns the item of FROM that has the rows of a Part, with so many numbered columns.
func (s *stager) rowsOf(part int, alias string, columns int) *ast.Node {
	r := &ast.RangeVar{Relname: s.markers.part(part), Inh: true, Relpersistence: "p", Alias: numberedAlias(alias, columns)}
	return &ast.Node{Node: &ast.Node_RangeVar{RangeVar: r}}
}

// replaceByRows makes q return the rows of a Part, and returns the query that it was.
func (s *stager) replaceByRows(q *ast.SelectStmt, part int) *ast.SelectStmt {
	old, alias, columns := syntax.Clone(q), s.newAlias(""), widthOf(q)
	if columns == 0 {
		firstArm(old).TargetList = []*ast.Node{target("", truth())}
	}
	rows := selectFrom(alias, columns, s.rowsOf(part, alias, columns))
	for i, value := range outputs(q) {
		// A literal may take its type from its place, and now() its value from the shard that stores it.
		if (value.GetAConst() != nil || s.isNow(value)) && !isSetOperation(q) {
			rows.TargetList[i] = target("", value)
		}
	}
	q.Reset()
	q.Op, q.TargetList, q.FromClause = rows.Op, rows.TargetList, rows.FromClause
	return old
}

// readChosenRows gives a stage of its own to each subquery that locks rows, or that picks the primary keys of the rows
// which the statement changes. Those rows are then changed as if the client had named them.
func (s *stager) readChosenRows(statement *ast.Node) {
	d, writes := dmlOf(statement)
	walk(statement, func(n *ast.Node) bool {
		q := n.GetSelectStmt()
		if q == nil || n == statement || len(q.LockingClause) == 0 && !(writes && s.picksKeys(d, q)) ||
			isOpen(q) || !s.isIndependent(q) {
			return true
		}
		part := s.newPart()
		s.addStep(step{selectNode(s.replaceByRows(q, part)), part})
		return false
	})
}

func (s *stager) picksKeys(d dml, q *ast.SelectStmt) bool {
	if s.traitsOf(q)&(picks|volatile) == 0 || len(s.tablesIn(q)) == 0 {
		return false
	}
	given := slices.DeleteFunc(equalities(conjuncts(*d.where), d.alias()), func(e equality) bool {
		return e.query() != q && !slices.ContainsFunc(d.from, func(item *ast.Node) bool {
			sub := item.GetRangeSubselect()
			return sub.GetSubquery().GetSelectStmt() == q && sub.Alias.Aliasname == aliasOf(e.value)
		})
	})
	return fixesAll(given, s.tables[d.alias()].PrimaryKey)
}

// planCreation plans CREATE TABLE AS and SELECT INTO, and reports whether the statement is one of these.
func (s *stager) planCreation(statement *ast.Node) bool {
	create := statement.GetCreateTableAsStmt()
	if q := statement.GetSelectStmt(); q != nil && firstArm(q).IntoClause != nil {
		create = &ast.CreateTableAsStmt{Query: statement, Into: firstArm(q).IntoClause, Objtype: ast.ObjectType_OBJECT_TABLE}
		firstArm(q).IntoClause = nil
	}
	if create.GetQuery().GetSelectStmt() == nil || create.Objtype != ast.ObjectType_OBJECT_TABLE {
		return false
	}
	into := create.Into
	if !into.SkipData {
		s.read(create.Query.GetSelectStmt())
	}
	into.SkipData = true
	s.plan.Creates = &Creation{
		Schema: into.Rel.Schemaname, Name: into.Rel.Relname,
		SQL: s.print(&ast.Node{Node: &ast.Node_CreateTableAsStmt{CreateTableAsStmt: create}}),
	}
	if into.Rel.Relpersistence == "t" {
		s.plan.Creates.Schema = "pg_temp"
	}
	return true
}
