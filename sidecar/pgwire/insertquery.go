package pgwire

import (
	"bytes"
	"cmp"
	"errors"

	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/insert"
)

// This file answers what package insert asks of a server while it plans.

func (w *worker) draw(d insert.Draw) ([]int64, error) {
	r := ids.Request{Sequence: d.Sequence, Count: d.Count, ShardKey: d.ShardKey}
	if d.Foreign {
		return w.drawInSession(r, nil)
	}
	return w.nextIDs(r)
}

// argumentsOf takes the parameters of a query from the client's.
func argumentsOf(q insert.Query, client arguments) arguments {
	n := len(q.Arguments)
	a := arguments{types: make([]uint32, n), formats: make([]int16, n), values: make([][]byte, n)}
	for i, argument := range q.Arguments {
		if at := argument.Param - 1; at >= 0 {
			a.types[i], a.formats[i], a.values[i] = client.types[at], client.formats[at], client.values[at]
		} else {
			a.values[i] = argument.Text
		}
	}
	return a
}

func (x *execution) requestOf(q insert.Query, formats []int16) request {
	return argumentsOf(q, x.arguments).request(string(q.SQL), formats)
}

// routeOwn routes a query that was made from the client's statement. The statement is valid until the worker's next.
func (x *execution) routeOwn(q insert.Query) (*statement, *plan.Route, error) {
	w, st, r := x.worker(), &statement{}, &plan.Route{}
	if _, err := w.plan(q.SQL, st); err != nil {
		return nil, nil, err
	}
	a := argumentsOf(q, x.arguments)
	session := bind.Session{SearchPath: x.path, UTF8: w.c.dialect.session.UTF8}
	params := bind.Params{Types: a.types, Formats: a.formats, Values: a.values}
	return st, r, st.plan.Route(x.schema, &session, &st.scanned, &params, r)
}

// evaluate runs a query where the client's own would run, and gathers its rows.
func (x *execution) evaluate(q insert.Query) (result insert.Result, err error) {
	st, r, err := x.routeOwn(q)
	if err != nil {
		return result, err
	}
	p, err := place(x.topology, r, override{}, override{})
	if err != nil {
		return result, err
	}
	var columns []column
	var rows []message
	switch p.method {
	case plan.NoMethod:
		columns, rows, err = x.selectOn(p, st.plan.Effects, x.requestOf(q, nil))
	case plan.Scatter:
		arguments, keys := x.arguments, x.keys
		x.arguments, x.keys = argumentsOf(q, arguments), p.keys
		columns, rows, err = x.selectAll(string(q.SQL), nil)
		x.arguments, x.keys = arguments, keys
	default:
		err = needsSeveral(r)
	}
	if errors.Is(err, errTooManyRows) {
		err = refuse(stateNotSupported, "Insert fewer rows at a time, or use COPY.",
			"an INSERT on several shards cannot take more than %d MiB of rows from a query", maxGathered>>20)
	}
	for _, c := range columns {
		result.Types = append(result.Types, c.oid)
	}
	for _, row := range rows {
		body := row.body()
		result.Rows = append(result.Rows, body.values(make([][]byte, 0, len(columns))))
	}
	return result, err
}

// selectOn is selectAll for a query that needs one shard.
func (x *execution) selectOn(p placement, effects bind.Effects, r request) ([]column, []message, error) {
	w := x.worker()
	be, err := w.include(cmp.Or(p.shard, x.home.shard))
	if err != nil {
		return nil, nil, err
	}
	be.effects |= effects
	w.limitLockWaits(be)
	w.sendCheck(be, p)
	c, err := x.open(be, r)
	var rows []message
	for size := 0; err == nil; {
		var row message
		if row, err = x.next(c); err == nil && row == nil {
			return c.columns, rows, nil
		}
		if rows, size = append(rows, bytes.Clone(row)), size+len(row); size > maxGathered {
			err = errTooManyRows
		}
	}
	return nil, nil, err
}
