package main

import (
	"context"
	"fmt"
	"time"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// layout is how ringside holds a workload's tables.
type layout struct {
	name    string
	shards  int
	sharded bool
	cached  bool // each table has a keyspace with sql_reads: cached
	results bool // all tables are enrolled for cached results
}

var (
	plain   = layout{name: "plain", shards: 1}
	cached  = layout{name: "cached", shards: 1, cached: true}
	sharded = layout{name: "sharded", shards: 2, sharded: true}
)

// cell is one comparison of throughput with PgBouncer, or with the program of --baseline.
type cell struct {
	workload
	layout  layout
	target  float64       // the least ratio to PgBouncer; 0: none
	latency time.Duration // added to each round trip between a proxy and its servers
}

// cellGroups are the names for --only that select all cells of a workload.
var cellGroups = []string{"tpcb", "readonly", "readwrite", "scatter"}

// cells returns a measure for each cell. Each starts servers of its own, and stops them.
func cells(r *bench.Runner, o *options) (measures []gauge.Measure) {
	readOnly, readWrite := oltp("readonly", "oltp_read_only"), oltp("readwrite", "oltp_read_write")
	for _, c := range []cell{
		{tpcb(), plain, 0.85, 0}, {tpcb(), cached, 0.45, 0}, {tpcb(), sharded, 0.4, 0},
		{readOnly, plain, 0.9, 0}, {readOnly, cached, 0.95, 0}, {readOnly, sharded, 0.5, 0},
		{readWrite, plain, 0.85, 0}, {readWrite, cached, 0.75, 0}, {readWrite, sharded, 0.4, 0},
		{scatter(r), sharded, 0, 0},
	} {
		for _, c := range []cell{c, {c.workload, c.layout, 0, time.Millisecond}} {
			measures = append(measures, r.Scoped(c.String(), func(ctx context.Context) ([]gauge.Figure, error) {
				return c.measure(ctx, r, o)
			}))
		}
	}
	return measures
}

func (c cell) String() string {
	if c.latency > 0 {
		return fmt.Sprintf("%s-%s-%v", c.name, c.layout.name, c.latency)
	}
	return c.name + "-" + c.layout.name
}

func (c cell) measure(ctx context.Context, r *bench.Runner, o *options) ([]gauge.Figure, error) {
	s := cellServers{runner: r, cell: c, latency: &bench.Latency{RoundTrip: c.latency}}
	ours, err := s.startRingside(ctx, o.BasePort)
	if err != nil {
		return nil, err
	}
	peer, description, err := s.startPeer(ctx, o)
	if err != nil {
		return nil, err
	}
	proxies := []proxy{{ours.DSN(), ours.PID()}, peer}
	got, err := bench.Interleave(bench.Rounds{Count: o.Rounds, WarmUp: 1, Rotate: true}, len(proxies),
		func(i int) (turn, error) { return c.turn(ctx, proxies[i], turnSeconds*o.Scale) })
	if err != nil {
		return nil, err
	}
	if err := c.check(ctx, ours.DSN()); err != nil {
		return nil, err
	}
	if o.Baseline != "" {
		c.target = 0
	}
	rate := compareRate("throughput", gauge.Limit{Least: c.target}, got[0], got[1])
	if c.latency > 0 {
		rate.Detail += fmt.Sprintf(", at a mean delay of %.2f ms", s.latency.Mean().Seconds()*1e3)
	}
	return []gauge.Figure{
		rate.Against(description), compareProxy("processor time", gauge.Limit{}, got[0], got[1]),
	}, ours.profileTurn(ctx, o.Profiles, c.String(), c.run)
}

// turn runs the workload once through a proxy.
func (c cell) turn(ctx context.Context, p proxy, seconds float64) (t turn, _ error) {
	used, err := bench.CPU(p.pid, func() (err error) {
		t.transactions, t.rate, err = c.run(ctx, p.dsn, seconds)
		return err
	})
	t.processor = used / t.transactions
	return t, err
}
