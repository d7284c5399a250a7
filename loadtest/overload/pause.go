package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// pausedFor is how long a shard stands still.
const pausedFor = 5 * time.Second

// pause lets one shard stand still and looks at the requests to the other one. The first shard has the catalog, too.
func (r *rig) pause(ctx context.Context) ([]gauge.Figure, error) {
	var figures []gauge.Figure
	for still := range shardCount {
		other := 1 - still
		results, err := rounds(r, func() (pausedResult, error) { return r.paused(ctx, still, other) })
		if err != nil {
			return figures, err
		}
		var before, during, memory, mib, back, lost []float64
		for _, res := range results {
			before, during = append(before, res.before), append(during, res.during)
			memory, mib, back, lost = append(memory, res.memory), append(mib, res.mib), append(back, res.back), append(lost, res.lost)
		}
		what := fmt.Sprintf("shard s%d stands still for 5 s", still+1)
		figures = append(figures,
			bench.Compare(what+": p99 of the other : before", gauge.Limit{Most: 2}, during, before, "%.0f : %.0f ms"),
			gauge.Judge(what+": share of those to the other that were shed, beyond twice what it was before", gauge.Limit{Exact: true}, lost, "sidecars that outnumber the seats take turns"),
			gauge.Judge(what+": memory of the sidecars : before", gauge.Limit{Most: 2}, memory, "%.0f MiB all together", gauge.Median(mib)),
			gauge.Judge(what+": seconds until all is as before", gauge.Limit{Most: 3}, back, "from when it goes on"),
		)
	}
	return figures, nil
}

// pausedResult is one round.
type pausedResult struct {
	before, during float64 // p99 of the other shard, ms
	lost           float64 // a share
	memory, mib    float64
	back           float64 // seconds
}

func (r *rig) paused(ctx context.Context, still, other int) (res pausedResult, err error) {
	c, err := r.gather(ctx)
	if err != nil {
		return res, err
	}
	defer c.hangup()
	capacity, err := c.capacity(ctx, r.seconds(2))
	if err != nil {
		return res, err
	}
	if err := c.drain(ctx); err != nil {
		return res, err
	}
	rate := normal * capacity
	begun := c.now()
	if err := c.offer(ctx, rate, pausedFor); err != nil {
		return res, err
	}
	was, err := r.memory()
	if err != nil {
		return res, err
	}
	memory := r.watchMemory()
	from := c.now()
	shard := r.cluster.Shards[still]
	if err := shard.Pause(); err != nil {
		return res, err
	}
	err = c.offer(ctx, rate, pausedFor)
	to := c.now()
	if err := errors.Join(err, shard.Resume()); err != nil {
		return res, err
	}
	if err := c.offer(ctx, rate, r.seconds(8)); err != nil {
		return res, err
	}
	end := c.now()
	mib, err := memory()
	if err != nil {
		return res, err
	}
	if err := c.drain(ctx); err != nil {
		return res, err
	}
	res.before, res.during = c.due(begun, from).of(other).percentile(0.99, served), c.due(from, to).of(other).percentile(0.99, served)
	res.lost = max(c.due(from, to).of(other).shedShare()-2*c.due(begun, from).of(other).shedShare(), 0)
	res.memory, res.mib = mib/was, mib
	res.back = recovery(c.due(begun, from).of(still), c.due(to, end).of(still), to, end).Seconds()
	return res, nil
}
