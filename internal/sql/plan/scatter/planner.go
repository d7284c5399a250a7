package scatter

import (
	"slices"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// planner rewrites the tree of one statement in place, until it is a plan.
type planner struct {
	*facts
	binder   *binder
	locality locality
	// branchKeys are the sort keys that orderBranches has added.
	branchKeys []*ast.Node
}

// Build returns the plan for a statement, or else the questions that the caller must answer before it calls again. The
// error is a *syntax.Error with the code 0A000. Build is slow, and may run on any goroutine.
func Build(in Request) (*GenericPlan, []Question, error) {
	plan, questions, refusal := rewrite(in, planWhole)
	if refusal == nil || in.Whole {
		return plan, questions, refusal
	}
	plan, questions, err := rewrite(in, func(p *planner, statement *ast.Node) { (&stager{planner: p}).planStages(statement) })
	if plan != nil && !plan.Staged() {
		return nil, nil, refusal
	}
	return plan, questions, err
}

// rewrite parses the statement, and has a function turn its tree into the plan.
func rewrite(in Request, by func(*planner, *ast.Node)) (*GenericPlan, []Question, error) {
	f := &facts{
		in: in, markers: newMarkers(), aliases: map[string]bool{}, tables: map[string]bind.Relation{},
		types: map[columnID]uint32{}, versions: aliasSet{},
	}
	p := &planner{facts: f, locality: locality{f}}
	statement := p.parseStatement()
	if p.err != nil {
		return nil, nil, p.err
	}
	p.binder = newBinder(f, statement)
	switch by(p, statement); {
	case len(p.questions) > 0: // a failure may come from a guess
		return nil, p.questions, nil
	case p.err != nil:
		return nil, nil, p.err
	}
	if p.plan.Staged() || len(p.plan.Answers) > 0 || p.plan.UserFunctions { // only the home shard can confirm these
		p.plan.Unique = nil
	}
	slices.Sort(p.plan.Tables)
	p.plan.Tables = slices.Compact(p.plan.Tables)
	return new(p.plan), nil, nil
}

// planWhole plans a statement without stages.
func planWhole(p *planner, statement *ast.Node) {
	switch d, writes := dmlOf(statement); {
	case statement.GetSelectStmt() != nil:
		p.planSelect(statement.GetSelectStmt())
	case !writes:
		p.refuse("only a query, a write or CREATE TABLE AS can read several shards", giveKey)
	case writesAtHome(p.targetOf(d)):
		planHomeWrite(p, d)
	default:
		p.plan.Writes = true
		p.planWrite(d)
	}
	if p.err == nil && p.locksCopy(statement) {
		p.refuse("the statement would lock rows of a reference table in each shard's copy",
			"Name the sharded tables in FOR UPDATE OF, and lock the reference table in a statement of its own.")
	}
}

// parseStatement returns the tree of the client's statement, with markers in the place of its literals.
func (p *planner) parseStatement() *ast.Node {
	text := p.in.Text
	escaped := func(l syntax.Literal) bool { return l.Kind == syntax.BackslashStringLiteral }
	if slices.ContainsFunc(text.Literals, escaped) {
		p.refuse("the statement needs several shards, and has backslashes while standard_conforming_strings is off",
			"Set standard_conforming_strings to on, or pass the text as a parameter.")
		return nil
	}
	cuts := cutsOf(text)
	statement := p.parse(syntax.Without(text.Text, cuts))
	syntax.Relocate(statement, cuts)
	l := newLifter(text, cuts, &p.markers)
	p.plan.pattern = l.lift(statement)
	if len(l.cuts) > 0 { // a filler is no constant of the tree
		p.unsupported("a long list or string in such a place")
	}
	return statement
}

func (p *planner) planSelect(q *ast.SelectStmt) {
	p.binder.bindSelect(q, nil)
	if p.noteLocked(q); p.err != nil || len(p.questions) > 0 {
		return
	}
	if p.orderBranches(q); p.stream(q) || p.sumCounts(q) {
		return
	}
	gatherAll(p, q)
	p.setFinal(selectNode(q))
	p.plan.FinalReads = p.readsTables(q)
}

// gatherAll is gather for a whole query, with its lookups.
func gatherAll(p *planner, q *ast.SelectStmt) {
	p.refuseGatheredLocks(q)
	check := planLookups(p.facts, q)
	if p.gather(q); check != nil {
		checking := newSelect([]*ast.Node{check}, nil, nil)
		p.gather(checking)
		// The server evaluates a condition without columns once, before it reads a row.
		q.WhereClause = and(expr("ringside.unchanged($1)", outputs(checking)[0]), q.WhereClause)
	}
}

func (fs *facts) refuseGatheredLocks(q *ast.SelectStmt) {
	if fs.traitsOf(q)&locks != 0 {
		fs.refuse("a query that locks rows on several shards cannot combine rows of different shard keys",
			"Select the keys first, then lock those rows with a plain SELECT.")
	}
}

func (fs *facts) setFinal(statement *ast.Node) {
	fs.refuseCallsByDomain(statement)
	fs.plan.Final = new(fs.print(statement))
	if used := fs.plan.Final.Parts(); len(used) != len(fs.plan.Parts) || len(slices.Compact(used)) != len(used) {
		fs.refuse("the statement needs several shards, but cannot be rewritten for them", giveKey)
	}
}

// readsTables reports whether a query names a table, or calls a function that may read one.
func (p *planner) readsTables(q *ast.SelectStmt) (found bool) {
	walk(q, func(n *ast.Node) bool {
		_, isTable := p.tables[n.GetRangeVar().GetAlias().GetAliasname()]
		call := n.GetFuncCall()
		found = found || isTable || call != nil && slices.ContainsFunc(p.function(call).Overloads, mayRead)
		return !found
	})
	return found
}

func mayRead(f *pgcatalog.Function) bool { return isUsers(f) && f.Volatility != "i" }
