package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/loadtest"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// options are the flags.
type options struct {
	gauge.Options
	BasePort int     `default:"17500" help:"First of the ports of the cluster."`
	Rate     float64 `default:"4000" help:"Requests a second; one in twenty writes."`
	PaceLoad float64 `default:"2000" help:"Requests a second beside a move that has a rate."`
	Pace     int     `default:"5000" help:"Rows a second that such a move is to keep."`
}

const (
	rowCount = 100_000
	// moveWithin bounds a move, with the load upon it.
	moveWithin = 5 * time.Minute
)

func main() {
	r := &rig{plan: loadtest.DefaultPlan()}
	r.Main(&bench.Program{
		Name: "movecost", About: "Measures what a move of vnodes costs whoever reads and writes meanwhile.",
		Ratios: "during a move : without one", Flags: &r.o, Options: &r.o.Options, Start: r.start,
		Measures: []gauge.Measure{{Name: "move", Run: r.move}, {Name: "rate", Run: r.rate}},
	})
}

// rig is the cluster.
type rig struct {
	bench.Runner
	o       options
	cluster bench.Cluster
	plan    loadtest.Plan
	target  loadtest.Target
	moved   int // how often the first half of the vnodes has changed its shard
}

func (r *rig) start(ctx context.Context) (err error) {
	r.plan.Rate, r.plan.Keys, r.plan.Duration = r.o.Rate, rowCount, moveWithin
	if err := r.plan.Validate(); err != nil {
		return err
	}
	c := r.ClusterOptions(r.o.BasePort)
	c.Caches, c.Shards, c.Sidecars, c.Rows = 3, 2, 2, rowCount
	if r.cluster, err = r.StartCluster(ctx, c); err != nil {
		return err
	}
	var to loadtest.Sidecars
	for _, s := range r.cluster.Sidecars {
		to.Redis, to.Admin, to.PIDs = append(to.Redis, s.Redis), append(to.Admin, s.Admin), append(to.PIDs, s.PID())
	}
	to.Token = r.cluster.Token
	r.target = to.Target(r.plan)
	// Half of the vnodes go from shard to shard in each round. First all come together.
	if err := r.moves(ctx, "0-65535", "s2"); err != nil {
		return err
	}
	return r.target.Warm(ctx)
}

// moves has the program move vnodes, and waits until all of it is done.
func (r *rig) moves(ctx context.Context, vnodes, to string, flags ...string) error {
	return r.cluster.Change(ctx, append([]string{"move", "start", "--vnodes", vnodes, "--to", to}, flags...)...)
}

// nextShard returns the shard that the first half of the vnodes goes to next.
func (r *rig) nextShard() string {
	r.moved++
	return [2]string{"s2", "s1"}[r.moved%2]
}

// turn is one load for so long, or until the move is done if there is one.
func (r *rig) turn(ctx context.Context, load float64, long time.Duration, move func(context.Context) error) (*loadtest.Result, error) {
	plan := r.plan
	plan.Rate, plan.Duration = load, long
	var events []loadtest.Event
	if move != nil {
		events = []loadtest.Event{{Name: "move", Do: move, Last: true}}
	}
	result, err := loadtest.Run(ctx, r.target, plan, events, func(s loadtest.Second) { fmt.Fprintln(r.Log, "   ", s) })
	if err != nil {
		return nil, err
	}
	if c := result.Check; c.Stale+c.Lost > 0 {
		return nil, fmt.Errorf("%d values were older than they may be, %d were lost: %v", c.Stale, c.Lost, c.Examples)
	}
	for _, e := range result.Events {
		if e.Error != "" {
			return nil, errors.New(e.Error)
		}
	}
	return result, nil
}

// move is what the program is about.
func (r *rig) move(ctx context.Context) ([]gauge.Figure, error) {
	var before, during, worst, failed, took []float64
	for round := range r.o.Rounds {
		to := r.nextShard()
		moving, err := r.turn(ctx, r.o.Rate, moveWithin, func(ctx context.Context) error { return r.moves(ctx, "0-32767", to) })
		if err != nil {
			return nil, err
		}
		long := moving.Events[0].Until - moving.Events[0].At
		quiet, err := r.turn(ctx, r.o.Rate, long, nil)
		if err != nil {
			return nil, err
		}
		before, during = append(before, float64(quiet.All.P99)), append(during, float64(moving.All.P99))
		longest := int64(0)
		for _, s := range moving.Seconds {
			longest = max(longest, s.P99)
		}
		worst = append(worst, float64(longest))
		failed = append(failed, float64(moving.Failed))
		took = append(took, long.Seconds())
		fmt.Fprintf(r.Log, "  round %d: p99 %.1f ms without a move, %.1f ms during one of %.1f s, %.1f ms in its worst second, %d failed: %v\n",
			round+1, before[round]/1e3, during[round]/1e3, took[round], worst[round]/1e3, moving.Failed, moving.Errors)
	}
	detail := fmt.Sprintf("%.0f requests/s, %d rows, the move took %.1f s", r.o.Rate, rowCount/2, gauge.Median(took))
	return []gauge.Figure{
		gauge.Judge("p99 of all requests", gauge.Limit{Most: 2}, gauge.Ratios(during, before), "%.1f : %.1f ms; %s", gauge.Median(during)/1e3, gauge.Median(before)/1e3, detail),
		gauge.Judge("p99 of the worst second", gauge.Limit{}, gauge.Ratios(worst, before), "%.1f : %.1f ms", gauge.Median(worst)/1e3, gauge.Median(before)/1e3),
		gauge.Judge("requests that failed during the move", gauge.Limit{Exact: true}, failed, "of %.0f", r.o.Rate*gauge.Median(took)),
	}, nil
}
