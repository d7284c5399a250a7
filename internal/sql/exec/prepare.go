package exec

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/memory"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/internal/unique"
)

// This file plans a scatter, and asks the home shard what the planner and the operators must know. The questions go to
// the client's session, which knows what its transaction has defined, and prints names for the client's search path.

var viewStatement = wire.Own(`select pg_catalog.pg_get_viewdef(
	pg_catalog.format('%I.%I', $1::pg_catalog.text, $2::pg_catalog.text)::pg_catalog.regclass)`)

// prepared is a plan with the columns of its parts: all that an execution needs before it sends them. It is immutable.
type prepared struct {
	*scatter.GenericPlan
	parts []partColumns // nil unless the sidecar has to look into their rows
	order rowOrder      // nil unless the sidecar can merge the rows itself

	// These are set if the plan is kept. It holds while the home shard describes the client's statement alike.
	source planSource
	types  []uint32
	result wire.Message
	// A step is a named statement if the client's text is text, and under a key that has id. Without text none is.
	text []byte
	id   string
}

// partColumns are the columns of a part on the home shard.
type partColumns struct {
	columns []wire.Column
	travel  travel // of all columns of a part that is gathered, and of the sort keys of one that is merged
}

// scan returns a query that an operator has cut out of the client's statement, or has written.
func (x *Execution) scan(sql string) (*syntax.Scanned, error) {
	scanner, text := syntax.Scanner{Backslashes: x.dialect.Backslashes}, &syntax.Scanned{}
	var err error
	x.Task.Offload(func(context.Context) { _, err = scanner.Next([]byte(sql), text) })
	return text, err
}

// build plans a statement off the loop. staged says that the plan may have stages.
func (x *Execution) build(text *syntax.Scanned, staged bool) (*scatter.GenericPlan, error) {
	in := scatter.Request{Text: text, Schema: x.schema, Path: x.dialect.SearchPath, OnServer: x.method == plan.Cursor}
	in.Whole = !staged || x.depth == maxDepth
	var cost int
	if len(text.Text) < LongText {
		cost = scatter.Cost(text)
	} else {
		x.Task.Offload(func(context.Context) { cost = scatter.Cost(text) })
	}
	if err := x.Memory.Reserve(memory.Trees, cost); err != nil {
		return nil, err
	}
	for {
		var built *scatter.GenericPlan
		var questions []scatter.Question
		var err error
		x.Task.Offload(func(context.Context) { built, questions, err = scatter.Build(in) })
		if err = cmp.Or(err, x.Task.Interrupted()); err != nil || built != nil {
			return built, err
		}
		asked := make([]*Cursor, len(questions))
		for i, q := range questions {
			if asked[i], err = x.ask(q, text); err != nil {
				return nil, err
			}
		}
		if err := x.Sessions.Settle(x.home); err != nil {
			return nil, err
		}
		for i, q := range questions {
			in.Answers = append(in.Answers, answerOf(q, asked[i]))
		}
	}
}

// ask sends a question to the home shard, without Sync.
func (x *Execution) ask(q scatter.Question, text *syntax.Scanned) (*Cursor, error) {
	if q.Kind == scatter.ViewQuestion {
		arguments := wire.BinaryArguments([]byte(q.Schema), []byte(q.Name))
		return x.open(x.home, Request{Statement: viewStatement, Arguments: arguments})
	}
	const anyTime = "null::pg_catalog.timestamptz"
	sql := q.Select.Append(nil, &scatter.Fill{Text: text, Now: anyTime, StatementTime: anyTime})
	return x.home.Describe(&wire.Statement{SQL: sql, Types: x.arguments.Types}), nil
}

// answerOf takes the answer that has arrived in the cursor of ask.
func answerOf(q scatter.Question, c *Cursor) scatter.Answer {
	if q.Kind == scatter.ViewQuestion {
		return scatter.Answer{Question: q, Definition: string(c.pop().Values(nil)[0])}
	}
	return scatter.Answer{Question: q, Type: c.columns[0].OID}
}

// describeParts completes a plan that has just been built.
func (s *scattered) describeParts() error {
	p := s.prepared
	if p.Final == nil && len(p.Order) == 0 && s.method != plan.Cursor {
		return nil
	}
	described := make([]*Cursor, len(p.Parts))
	for i := range p.Parts {
		described[i] = s.home.Describe(&wire.Statement{SQL: s.partSQL(i), Types: s.argumentsOn(s.home).Types})
	}
	if err := s.Sessions.Settle(s.home); err != nil {
		return err
	}
	p.parts = make([]partColumns, len(described))
	for i, c := range described {
		travelling := c.columns
		if p.Final == nil && s.method != plan.Cursor {
			travelling = c.columns[len(c.columns)-len(p.Order):]
			p.order = newRowOrder(travelling, p.Order)
		}
		how, err := s.travelOf(travelling)
		if err != nil {
			return err
		}
		p.parts[i] = partColumns{columns: c.columns, travel: how}
	}
	return nil
}

// describeSelect returns the columns that a statement with the client's parameters has on the home shard.
func (x *Execution) describeSelect(sql string) ([]wire.Column, error) {
	c := x.home.Describe(&wire.Statement{SQL: []byte(sql), Types: x.arguments.Types})
	err := x.Sessions.Settle(x.home)
	return c.columns, err
}

// Explanation describes the plan of a scatter.
type Explanation struct {
	Text    string // in several lines
	Gathers bool   // the home shard finishes the statement over the rows of all
	// Unique is the key by which one shard can be asked first, or nil.
	Unique *scatter.UniqueKey
}

// Explain returns the plan of a SELECT, UPDATE or DELETE for several shards, and runs nothing. Of call it uses the home
// shard, the dialect, and the types of the statement's parameters. scope is as for AsksOneShard.
func Explain(env Env, call Call, sql string, scope *unique.Scope) (_ Explanation, err error) {
	x := New(env, call)
	defer x.Close()
	described := x.home.Describe(&wire.Statement{SQL: []byte(sql), Types: call.Statement.Types})
	if err := x.Sessions.Settle(x.home); err != nil {
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
			pg.Position = 0 // in a text that the client has not written
		}
		return Explanation{}, err
	}
	x.arguments.Types = described.types
	if x.topology, x.schema, err = x.Sessions.Layout(); err != nil {
		return Explanation{}, err
	}
	text, err := x.scan(sql)
	if err != nil {
		return Explanation{}, err
	}
	built, err := x.build(text, true)
	if err != nil {
		return Explanation{}, err
	}
	e := Explanation{Text: built.String(), Gathers: built.Final != nil || built.Staged()}
	if AsksOneShard(built, described.types, scope) {
		e.Unique = built.Unique
	}
	return e, nil
}
