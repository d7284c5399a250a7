package scatter

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// planner holds what is known of one statement, whose tree it rewrites in place.
type planner struct {
	in   Input
	plan Plan
	// err is the first failure. The steps go on after one, without callbacks, and New discards their result.
	err error

	aliases  map[string]bool          // all that are taken
	tables   map[string]bind.Relation // by alias
	types    map[columnID]uint32      // of the columns of tables, and of those that subqueries pass on
	clocks   map[clock]*ast.Node
	mentions map[string]int // see countMentions
	nonce    uint64         // keeps the placeholders apart from every name and string of the statement
}

// New returns the plan for a statement. The error is a *syntax.Error with the code 0A000, or one of a callback.
func New(in Input) (*Plan, error) {
	p := &planner{
		in: in, aliases: map[string]bool{}, tables: map[string]bind.Relation{}, types: map[columnID]uint32{},
		clocks: map[clock]*ast.Node{}, mentions: map[string]int{}, nonce: rand.Uint64(),
	}
	statement := p.parse(in.SQL)
	p.countMentions(statement)
	if q := statement.GetSelectStmt(); q != nil {
		p.planSelect(q)
	} else {
		p.planWrite(statement)
	}
	if p.err != nil {
		return nil, p.err
	}
	return &p.plan, nil
}

func (p *planner) planSelect(q *ast.SelectStmt) {
	if p.bindSelect(q, nil); p.err != nil || p.stream(q) {
		return
	}
	if p.traitsOf(q)&locks != 0 {
		p.refuse("a query that locks rows on several shards cannot combine rows of different shard keys",
			"Select the keys first, then lock those rows with a plain SELECT.")
	}
	p.gather(q)
	text := p.deparse(selectNode(q))
	for i := range p.plan.Parts {
		if strings.Count(text, p.placeholder(i)) != 1 {
			p.refuse("the statement needs several shards, but cannot be rewritten for them", giveKey)
		}
	}
	p.plan.Final = func(relations []string) string {
		var pairs []string
		for i, relation := range relations {
			pairs = append(pairs, p.placeholder(i), "("+relation+")")
		}
		return strings.NewReplacer(pairs...).Replace(text)
	}
}

// placeholder is the name of a table that stands for the rows of a Part until Final replaces it.
func (p *planner) placeholder(part int) string {
	return fmt.Sprintf("ringside_rows_%x_%d_", p.nonce, part)
}

func (p *planner) parse(text string) *ast.Node {
	statement, err := syntax.Parse(text)
	if err != nil {
		p.refuse("the statement needs several shards, but cannot be rewritten for them: "+err.Error(),
			"Pass texts beyond ASCII as parameters, or use the client encoding UTF8.")
	}
	return statement
}

func (p *planner) deparse(statement *ast.Node) string {
	if p.err != nil {
		return ""
	}
	text, err := syntax.Deparse(statement)
	if err != nil {
		p.refuse("the statement needs several shards, but cannot be rewritten for them: "+err.Error(), giveKey)
	}
	return text
}

// parseExpr reads an expression that a callback has returned.
func (p *planner) parseExpr(text string) *ast.Node {
	e, err := syntax.ParseExpr(text)
	if err != nil {
		p.fail(fmt.Errorf("cannot parse %q: %w", text, err))
		return integer(0)
	}
	return e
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
	p.fail(&syntax.Error{Code: "0A000", Message: reason, Hint: cure})
}

// unsupported refuses a feature that only statements for one shard may use.
func (p *planner) unsupported(feature string) {
	p.refuse(feature+" is not supported in a statement that needs several shards", giveKey)
}

func (p *planner) fail(err error) {
	if p.err == nil {
		p.err = err
	}
}
