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
}

// Build returns the plan for a statement, or else the questions that the caller must answer before it calls again. The
// error is a *syntax.Error with the code 0A000. Build is slow, and may run on any goroutine.
func Build(in Request) (*GenericPlan, []Question, error) {
	f := &facts{
		in: in, markers: newMarkers(), aliases: map[string]bool{}, tables: map[string]bind.Relation{},
		types: map[columnID]uint32{},
	}
	p := &planner{facts: f, locality: locality{f}}
	statement := p.parseStatement()
	if p.err != nil {
		return nil, nil, p.err
	}
	p.binder = newBinder(f, statement)
	if q := statement.GetSelectStmt(); q != nil {
		p.planSelect(q)
	} else {
		p.plan.Writes = true
		p.planWrite(statement)
	}
	switch {
	case len(p.questions) > 0: // a failure may come from a guess
		return nil, p.questions, nil
	case p.err != nil:
		return nil, nil, p.err
	}
	slices.Sort(p.plan.Tables)
	p.plan.Tables = slices.Compact(p.plan.Tables)
	return new(p.plan), nil, nil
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
	if p.noteLocked(q); p.err != nil || len(p.questions) > 0 || p.stream(q) || p.sumCounts(q) {
		return
	}
	if p.traitsOf(q)&locks != 0 {
		p.refuse("a query that locks rows on several shards cannot combine rows of different shard keys",
			"Select the keys first, then lock those rows with a plain SELECT.")
	}
	p.gather(q)
	p.plan.Final, p.plan.FinalReads = new(p.print(selectNode(q))), p.readsTables(q)
	uses := make([]int, len(p.plan.Parts))
	for _, h := range p.plan.Final.holes {
		if h.kind == partHole {
			uses[h.first]++
		}
	}
	if slices.ContainsFunc(uses, func(n int) bool { return n != 1 }) {
		p.refuse("the statement needs several shards, but cannot be rewritten for them", giveKey)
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
