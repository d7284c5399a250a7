package main

import (
	"context"
	"fmt"
	"strings"

	"ringside/loadtest/gauge"
)

// wholeDatabase compares GET in database 1, which is whole, with GET in the spread database 0 of the same sidecar. The
// cluster has one server: with more, the whole database would gain by sending all requests in one write.
func (r *testbed) wholeDatabase(ctx context.Context) ([]gauge.Figure, error) {
	servers, err := r.startServers(ctx)
	if err != nil {
		return nil, err
	}
	p, err := r.startRingside(ctx, "whole", r.Binary, servers[:1], "")
	if err != nil {
		return nil, err
	}
	for database := range 2 {
		if err := fillIn(ctx, p.addr, database, strings.Repeat("v", valueBytes), numbered("key:", keyCount)); err != nil {
			return nil, err
		}
	}
	var list []gauge.Figure
	for _, c := range []struct{ pipeline, requests int }{{1, 60_000}, {16, 300_000}} {
		in := func(database int) contestant {
			return contestant{load{
				clients: clients, pipeline: c.pipeline, requests: r.o.Scaled(c.requests), keys: keyCount,
				command: []string{"GET", keyPattern}, database: database,
			}, p.addr, p.proc.PID()}
		}
		a, b, err := takeTurns(ctx, r.o.Rounds, in(1), in(0))
		if err != nil {
			return nil, err
		}
		what := fmt.Sprintf("processor time of a GET, whole : spread, P=%d", c.pipeline)
		list = append(list, compareProcessor(what, gauge.Limit{Most: 1.1}, a, b))
	}
	return list, nil
}
