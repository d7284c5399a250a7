package main

import (
	"errors"
	"fmt"
	"time"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// options are the flags.
type options struct {
	gauge.Options
	BasePort  int           `default:"19500" help:"First of the ports of the cluster."`
	Sidecars  int           `default:"40" help:"How many sidecars there are."`
	Budget    int           `default:"40" help:"Sessions that all of them together may have on each shard."`
	Processes bool          `help:"Run each sidecar as a process of its own. Else all but the first one run in this process, so that the processors suffice."`
	RowTime   time.Duration `default:"200ms" help:"How long a shard takes for a row that is read or written. 0: no longer than it needs, so that the processors are the limit."`
}

// Validate says which flag is out of range. kong calls it.
func (o *options) Validate() error {
	switch {
	case o.Sidecars < 4 || o.Sidecars > 49:
		return fmt.Errorf("--sidecars is %d; allowed are 4 to 49", o.Sidecars)
	case o.Budget < 2 || o.Budget > 100:
		return fmt.Errorf("--budget is %d; allowed are 2 to 100", o.Budget)
	case o.RowTime < 0 || o.RowTime > time.Second:
		return errors.New("--row-time must be from 0 to 1s")
	}
	return nil
}

func main() {
	r := &rig{Runner: &bench.Runner{}}
	// The measure "sql" has a cluster of its own on the same ports, so the shared one starts after it.
	shared := bench.OnDemand(r.start, r.Scoped("load", r.overload), r.Scoped("pause", r.pause),
		r.Scoped("sessions", r.sessions), r.Scoped("pooler", r.pooled))
	r.Main(&bench.Program{
		Name: "overload", About: "Measures what many sidecars do to shards that are asked for more than they can do.",
		Ratios: "what is offered : what the shards can do", Flags: &r.o, Options: &r.o.Options, ManyClients: true,
		Measures: append([]gauge.Measure{r.Scoped("sql", r.sqlOverload)}, shared...),
	})
}
