package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"ringside/internal/local/realpgbouncer"
	"ringside/internal/wait"
	"ringside/loadtest/gauge"
)

const (
	// poolSize is how many server connections each shard's PgBouncer has.
	poolSize = 8
	// saturating is how many sidecars measure the capacity. With window requests each they keep every server connection
	// busy, and the pooler's queue short.
	saturating = 6
)

// pooled puts a transaction pooler before each shard and the catalog, and offers half of what the shards can do through
// it, spread over all sidecars. It leaves no sidecar running, so it is the last measure.
func (r *rig) pooled(ctx context.Context) ([]gauge.Figure, error) {
	var replace []string
	for _, s := range r.cluster.Shards {
		pooler, err := realpgbouncer.New(s.DSN(), realpgbouncer.Options{PoolSize: poolSize, MaxClients: 1000})
		if err != nil {
			return nil, err
		}
		r.Defer(pooler.Stop)
		replace = append(replace,
			fmt.Sprintf("dsn: %q,", s.DSN()), fmt.Sprintf("dsn: %q, direct_dsn: %q,", pooler.DSN(), s.DSN()),
			fmt.Sprintf("dsn: %q }", s.DSN()), fmt.Sprintf("dsn: %q }", pooler.DSN()))
	}
	all := r.cluster.Sidecars
	if err := errors.Join(r.host.end(ctx, all[1:]), all[0].Stop()); err != nil {
		return nil, err
	}
	behind := host{log: r.Log, running: map[string]*tenant{}, rewrite: strings.NewReplacer(replace...)}
	r.Defer(behind.close)
	if err := behind.start(ctx, all); err != nil {
		return nil, err
	}
	if err := wait.Sleep(ctx, seated); err != nil {
		return nil, err
	}

	results, err := rounds(r, func() (halfLoad, error) { return r.halfLoaded(ctx) })
	if err != nil {
		return nil, err
	}
	var shares, capacities, p99s, sessions []float64
	for _, res := range results {
		shares, capacities = append(shares, res.share), append(capacities, res.capacity)
		p99s, sessions = append(p99s, res.p99), append(sessions, float64(res.sessions))
	}
	what := fmt.Sprintf("%d sidecars behind PgBouncer with %d connections", len(all), poolSize)
	return []gauge.Figure{
		gauge.Judge(what+", half the load: served : asked", gauge.Limit{Least: 0.99}, shares,
			"the shards can do %.0f/s; p99 %.0f ms", gauge.Median(capacities), gauge.Median(p99s)),
		gauge.Judge(what+": sessions on a shard", gauge.Limit{Most: poolSize}, sessions, "the most that was seen"),
	}, nil
}

// halfLoad is one round of pooled.
type halfLoad struct {
	capacity float64 // a second
	asked    int
	share    float64 // of them that were served
	p99      float64 // ms
	sessions int
	said     string // the first error that is not about overload
}

func (r *rig) halfLoaded(ctx context.Context) (res halfLoad, err error) {
	all := r.cluster.Sidecars
	few, err := r.gatherAt(ctx, all[:min(saturating, len(all))])
	if err != nil {
		return res, err
	}
	defer few.hangup()
	if res.capacity, err = few.capacity(ctx, r.seconds(4)); err != nil {
		return res, err
	}
	c, err := r.gather(ctx)
	if err != nil {
		return res, err
	}
	defer c.hangup()
	if err := few.drain(ctx); err != nil {
		return res, err
	}
	most, err := r.watch.during(func() error { return c.offer(ctx, normal*res.capacity, r.seconds(15)) })
	if err = errors.Join(err, c.drain(ctx)); err != nil {
		return res, err
	}
	list := c.due(0, c.now())
	res.asked, res.p99, res.sessions = len(list), list.percentile(0.99, served), most.most
	res.share = float64(list.count(served)) / float64(max(len(list), 1))
	if said := c.said.Load(); said != nil {
		res.said = strings.TrimSpace(*said)
	}
	return res, nil
}
