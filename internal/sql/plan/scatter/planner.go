package scatter

import (
	"slices"
	"strconv"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// planner holds what is known of one statement, whose tree it rewrites in place.
type planner struct {
	in   Request
	plan GenericPlan
	// err is the first failure. The steps go on after one, and Build discards their result.
	err error
	// questions are those that in.Answers lacks. The steps go on with a guess, so that the caller can ask all at once.
	questions []Question

	markers  markers
	aliases  map[string]bool          // all that are taken
	tables   map[string]bind.Relation // by alias
	types    map[columnID]uint32      // of the columns of tables, and of those that subqueries pass on
	mentions map[string]int           // see countMentions
	spare    int                      // how many more nodes may be inlined
}

// Build returns the plan for a statement, or else the questions that the caller must answer before it calls again. The
// error is a *syntax.Error with the code 0A000. Build is slow, and may run on any goroutine.
func Build(in Request) (*GenericPlan, []Question, error) {
	p := &planner{
		in: in, markers: newMarkers(), aliases: map[string]bool{}, tables: map[string]bind.Relation{},
		types: map[columnID]uint32{}, mentions: map[string]int{},
	}
	statement := p.parseStatement()
	if p.err != nil {
		return nil, nil, p.err
	}
	p.countMentions(statement)
	p.spare = freeNodes + ownCopies*countNodes(statement)
	if q := statement.GetSelectStmt(); q != nil {
		p.planSelect(q)
	} else {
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
	if slices.ContainsFunc(text.Literals, func(l syntax.Literal) bool { return l.Kind == syntax.BackslashStringLiteral }) {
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
	if p.bindSelect(q, nil); p.err != nil || len(p.questions) > 0 || p.stream(q) || p.sumCounts(q) {
		return
	}
	if p.traitsOf(q)&locks != 0 {
		p.refuse("a query that locks rows on several shards cannot combine rows of different shard keys",
			"Select the keys first, then lock those rows with a plain SELECT.")
	}
	p.gather(q)
	p.plan.Final = new(p.print(selectNode(q)))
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

// ask returns the answer to a question. If the Request has none, it notes the question.
func (p *planner) ask(q Question) (Answer, bool) {
	answers := func(a Answer) bool { return a.equal(q) }
	at := slices.IndexFunc(p.in.Answers, answers)
	if at < 0 {
		if !slices.ContainsFunc(p.questions, q.equal) {
			p.questions = append(p.questions, q)
		}
		return Answer{}, false
	}
	if !slices.ContainsFunc(p.plan.Answers, answers) {
		p.plan.Answers = append(p.plan.Answers, p.in.Answers[at])
	}
	return p.in.Answers[at], true
}

func (p *planner) parse(text string) *ast.Node {
	statement, err := syntax.Parse(text)
	if err != nil {
		p.refuse("the statement needs several shards, but cannot be rewritten for them: "+err.Error(),
			"Pass texts beyond ASCII as parameters, or use the client encoding UTF8.")
	}
	return statement
}

func (p *planner) print(statement *ast.Node) Template {
	if p.err != nil {
		return Template{}
	}
	text, err := syntax.Deparse(statement)
	if err != nil {
		p.refuse("the statement needs several shards, but cannot be rewritten for them: "+err.Error(), giveKey)
	}
	return p.markers.template(text)
}

// newAlias returns a name that no other relation of the statement has: the wanted one if it is free.
func (p *planner) newAlias(wanted string) string {
	for n := len(p.aliases); wanted == "" || p.aliases[wanted]; n++ {
		wanted = "ringside_" + strconv.Itoa(n)
	}
	p.aliases[wanted] = true
	return wanted
}

const giveKey = "Add a condition on the shard key, so that one shard can answer."

func (p *planner) refuse(reason, cure string) {
	if p.err == nil {
		p.err = &syntax.Error{Code: "0A000", Message: reason, Hint: cure}
	}
}

// unsupported refuses a feature that only statements for one shard may use.
func (p *planner) unsupported(feature string) {
	p.refuse(feature+" is not supported in a statement that needs several shards", giveKey)
}
