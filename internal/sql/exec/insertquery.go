package exec

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"ringside/internal/each"
	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/insert"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file answers what package insert asks of a server while it plans.

// draw first takes the ids that the same INSERT has drawn before it was given stages.
func (x *Execution) draw(d insert.Draw) (values []int64, err error) {
	if i := slices.IndexFunc(x.spareIDs, func(s drawnIDs) bool { return s.Draw == d }); i >= 0 {
		values, x.spareIDs = x.spareIDs[i].values, slices.Delete(slices.Clone(x.spareIDs), i, i+1)
	} else if values, err = x.drawNew(d); err != nil {
		return nil, err
	}
	x.takenIDs = append(x.takenIDs, drawnIDs{d, values})
	return values, nil
}

func (x *Execution) drawNew(d insert.Draw) ([]int64, error) {
	r := ids.Request{Sequence: d.Sequence, Count: d.Count, ShardKey: d.ShardKey}
	if d.Foreign {
		return x.Sequences.NextInSession(r)
	}
	values, err := x.Sequences.Next(r)
	if err == nil && d.Fills != "" {
		x.uniques().Filled(d.Fills, d.Sequence, values)
	}
	return values, err
}

// argumentsOf takes the parameters of a query from the client's.
func argumentsOf(q insert.Query, client wire.Arguments) wire.Arguments {
	n := len(q.Arguments)
	a := wire.Arguments{Types: make([]uint32, n), Formats: make([]int16, n), Values: make([][]byte, n)}
	for i, argument := range q.Arguments {
		if at := argument.Param - 1; at >= 0 {
			a.Types[i], a.Formats[i], a.Values[i] = client.Types[at], client.Formats[at], client.Values[at]
		} else {
			a.Values[i] = argument.Text
		}
	}
	return a
}

func (x *Execution) requestOf(q insert.Query, formats []int16) Request {
	return request(x.commented(string(q.SQL)), argumentsOf(q, x.arguments), formats)
}

// routeOwn routes a query that was made from the client's statement. The statement is valid until the next call.
func (x *Execution) routeOwn(q insert.Query) (*Statement, *plan.Route, error) {
	st, r := &Statement{}, &plan.Route{}
	if err := x.Sessions.Analyze(q.SQL, st); err != nil {
		return nil, nil, err
	}
	a := argumentsOf(q, x.arguments)
	params := bind.Params{Types: a.Types, Formats: a.Formats, Values: a.Values}
	return st, r, st.Plan.Route(x.schema, &x.dialect.Session, &st.Scanned, &params, r)
}

// evaluate runs a query where the client's own would run, and gathers its rows.
func (x *Execution) evaluate(q insert.Query) (result insert.Result, err error) {
	st, r, err := x.routeOwn(q)
	if err != nil {
		return result, err
	}
	p, err := Place(x.topology, r, Override{}, Override{})
	if err != nil {
		return result, err
	}
	x.evaluated = x.evaluated || r.Effects.Has(bind.Opaque)
	var columns []wire.Column
	var rows []wire.Message
	switch p.Method {
	case plan.NoMethod:
		columns, rows, err = x.selectOn(p, st.Plan.Effects, x.requestOf(q, nil))
	case plan.Scatter:
		arguments, keys := x.arguments, x.keys
		x.arguments, x.keys = argumentsOf(q, arguments), p.Keys
		columns, rows, err = x.selectAll(string(q.SQL))
		x.arguments, x.keys = arguments, keys
	default:
		err = needsSeveral(r)
	}
	if errors.Is(err, errTooManyRows) {
		err = sqlerr.Refuse(sqlerr.NotSupported, "Insert fewer rows at a time, or use COPY.",
			"an INSERT on several shards cannot take more than %d MiB of rows from a query", maxGathered>>20)
	}
	result.Types = each.Map(columns, func(c wire.Column) uint32 { return c.OID })
	for _, row := range rows {
		result.Rows = append(result.Rows, row.Values(make([][]byte, 0, len(columns))))
	}
	return result, err
}

// selectAll runs a valid SELECT with the client's parameters across the shards, and returns all its rows.
func (x *Execution) selectAll(sql string) ([]wire.Column, []wire.Message, error) {
	s, err := x.scatterSelect(sql, nil, nil)
	if err != nil {
		return nil, nil, err
	}
	rows, err := x.allRows(s.rows)
	if err != nil {
		return nil, nil, err
	}
	s.keep()
	return s.columns, rows, nil
}

func (x *Execution) allRows(next func() (wire.Message, error)) (rows []wire.Message, _ error) {
	const perRow = 128 // the planner has slices for each row and value
	for size := 0; size <= maxGathered; {
		row, err := next()
		if row == nil {
			return rows, err
		}
		if err := x.holdRows(len(row) + perRow); err != nil {
			return nil, err
		}
		rows, size = append(rows, bytes.Clone(row)), size+len(row)
	}
	return nil, errTooManyRows
}

// selectOn is selectAll for a query that needs one shard.
func (x *Execution) selectOn(p Placement, effects bind.Effects, r Request) ([]wire.Column, []wire.Message, error) {
	sessions, err := x.Sessions.Enlist(effects, cmp.Or(p.Shard, x.home.Shard()))
	if err != nil {
		return nil, nil, err
	}
	x.queried = each.AppendNew(x.queried, sessions[0])
	sessions[0].Check(p)
	c, err := x.submit(sessions[0], r)
	if err != nil {
		return nil, nil, err
	}
	rows, err := x.allRows(func() (wire.Message, error) { return x.next(c) })
	if err != nil {
		return nil, nil, err
	}
	return c.columns, rows, nil
}

// askSources is insert.Input.AskSources. The home shard is among the queried ones, since it has named the types.
func (x *Execution) askSources(sql string) (values [][]byte, _ error) {
	for _, session := range x.queried {
		c, err := x.open(session, request(sql, wire.Arguments{}, nil))
		if err != nil {
			return nil, err
		}
		if err := x.Sessions.Settle(session); err != nil {
			return nil, err
		}
		values = append(values, c.pop().Values(nil)[0])
	}
	return values, nil
}
