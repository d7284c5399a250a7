package main

import (
	"context"
	"io"

	"ringside/loadtest/gauge"
)

// options are the flags.
type options struct {
	gauge.Options
	BasePort int `default:"21000" help:"First of the ports of the cluster."`
}

func main() {
	var o options
	gauge.Suite{
		Name: "scattercost", About: "Measures what SQL across shards costs, beside direct connections.",
		Flags: &o, Options: &o.Options, Names: []string{"aggregate", "page", "copy", "stream", "collated"},
		Start: func(ctx context.Context, log io.Writer) ([]gauge.Measure, string, func() error, error) {
			r, err := newRig(ctx, o, log)
			if err != nil {
				return nil, "", nil, err
			}
			return []gauge.Measure{
				{Name: "aggregate", Run: r.aggregate},
				{Name: "page", Run: r.page},
				{Name: "copy", Run: r.copyIn},
				{Name: "stream", Run: r.stream},
				{Name: "collated", Run: r.streamCollated},
			}, "endpoint : direct", r.stop, nil
		},
	}.Main()
}
