package main

import (
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// options are the flags.
type options struct {
	gauge.Options
	BasePort int `default:"21000" help:"First of the ports of the cluster."`
}

func main() {
	r := &rig{created: map[string]bool{}}
	r.Main(&bench.Program{
		Name: "scattercost", About: "Measures what SQL across shards costs, beside direct connections.",
		Ratios: "endpoint : direct", Flags: &r.o, Options: &r.o.Options, Start: r.start,
		Measures: []gauge.Measure{
			{Name: "aggregate", Run: r.aggregate}, {Name: "page", Run: r.page}, {Name: "copy", Run: r.copyIn},
			{Name: "stream", Run: r.stream}, {Name: "collated", Run: r.streamCollated}, {Name: "large", Run: r.large},
			{Name: "consistent", Run: r.consistent},
		},
	})
}
