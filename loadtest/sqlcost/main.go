package main

import (
	"context"
	"io"

	"ringside/loadtest/gauge"
)

// options are the flags.
type options struct {
	gauge.Options
	BasePort int    `default:"19000" help:"First of the ports of the cluster."`
	Profiles string `type:"existingdir" placeholder:"DIR" help:"Also write a profile of the sidecar for each measure."`
}

func main() {
	var o options
	gauge.Suite{
		Name: "sqlcost", About: "Measures what the SQL port costs, beside PgBouncer.",
		Flags: &o, Options: &o.Options,
		Names: []string{
			"simple", "extended", "idle", "cached-simple", "cached-prepared", "near-simple", "near-prepared",
		},
		Start: func(ctx context.Context, log io.Writer) ([]gauge.Measure, string, func() error, error) {
			r, err := newRig(ctx, o, log)
			if err != nil {
				return nil, "", nil, err
			}
			measures := []gauge.Measure{
				r.selects("simple"), r.selects("extended"), {Name: "idle", Run: r.idleClients},
				// These come last, because the sidecar keeps the keyspace that they give it.
				r.cachedSelects("cached-simple", "simple", ""), r.cachedSelects("cached-prepared", "prepared", ""),
				r.cachedSelects("near-simple", "simple", near), r.cachedSelects("near-prepared", "prepared", near),
			}
			return measures, "ringside : its peer", r.stop, nil
		},
	}.Main()
}
