package main

import (
	"slices"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// options are the flags.
type options struct {
	gauge.Options
	BasePort int    `default:"19000" help:"First of the ports of the cluster."`
	Profiles string `type:"existingdir" placeholder:"DIR" help:"Also write a profile of the sidecar for each measure."`
	Baseline string `type:"existingfile" placeholder:"PATH" help:"Another ringside as the peer of cells, hits and commits."`
}

func main() {
	r := &rig{}
	scoped := slices.Concat(cells(&r.Runner, &r.o), results{&r.Runner, &r.o}.measures(),
		capacities(&r.Runner, &r.o), writeCosts(&r.Runner, &r.o))
	r.Main(&bench.Program{
		Name: "sqlcost", About: "Measures what the SQL port costs, beside PgBouncer.",
		Ratios: "ringside : its peer", Flags: &r.o, Options: &r.o.Options, ManyClients: true,
		Groups: append(cellGroups, "results", "busy", "standby", "capacity", "write"),
		// The rig's come last, because it keeps its ports until the end.
		Measures: slices.Concat(scoped, bench.OnDemand(r.start,
			r.selects("simple"), r.selects("extended"), gauge.Measure{Name: "idle", Run: r.idleClients},
			// These come last, because the sidecar keeps the keyspace that they give it.
			r.cachedSelects("cached-simple", "simple", ""), r.cachedSelects("cached-prepared", "prepared", ""),
			r.cachedSelects("near-simple", "simple", near), r.cachedSelects("near-prepared", "prepared", near),
		)),
	})
}
