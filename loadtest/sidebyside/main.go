package main

import (
	"context"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// options are the flags.
type options struct {
	gauge.Options
	Before   string `help:"Another ringside program, measured in the same rounds in place of twemproxy: what a change has brought." type:"path"`
	MbufSize int    `help:"Size of twemproxy's buffers, in bytes. Default: for each measure, the size that does best in a trial."`
	BasePort int    `default:"18000" help:"First of the ports of the cluster that row hits and rest are measured on; with --before, a second cluster begins 500 higher."`
}

func main() {
	r := &testbed{}
	p := &bench.Program{
		Name: "sidebyside", About: "Measures ringside beside twemproxy.",
		Flags: &r.o, Options: &r.o.Options, ManyClients: true, Measures: r.measures(), Groups: []string{"near", "rest"},
	}
	p.Start = func(ctx context.Context) error {
		err := r.start(ctx)
		p.Ratios = "ringside : " + r.rivalName() + " unless named"
		return err
	}
	r.Main(p)
}

func (r *testbed) measures() (all []gauge.Measure) {
	for _, m := range requestMeasures() {
		all = append(all, r.Scoped(m.name, func(ctx context.Context) ([]gauge.Figure, error) { return m.run(ctx, r) }))
	}
	all = append(all, r.Scoped("rows", r.rowHits), r.Scoped("whole", r.wholeDatabase), r.Scoped("tls", r.overTLS),
		r.Scoped("mget", r.mget), r.Scoped("large", r.largeValues), r.Scoped("idle", r.idleClients),
		r.Scoped("rest-caches", r.atRest(0)), r.Scoped("rest-shards", r.atRest(2)),
		r.Scoped("allocations", r.allocations))
	return append(all, r.nearMeasures()...)
}

func (r *testbed) nearMeasures() []gauge.Measure {
	return bench.OnDemand(r.startNear,
		r.Scoped("near-reads", r.nearReads), r.Scoped("near-key", r.nearHotKey), r.Scoped("near-writes", r.nearWrites),
		r.Scoped("near-others", r.nearOthers), r.Scoped("near-memory", r.nearMemory))
}
