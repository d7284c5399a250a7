package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ringside/internal/local/localcluster"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// The cluster of the measure "sql".
const (
	sqlSidecars  = 10
	sqlClients   = 100 // of each sidecar
	sqlBudget    = 20
	sqlSessions  = 9 // that the budget leaves to SQL clients: 19 slots, less one for each sidecar
	sqlQueryWait = 3 * time.Second
	// sqlStatementTime is long enough that the clients suffice for five times the capacity, although most of them wait
	// for sqlQueryWait.
	sqlStatementTime = 200 * time.Millisecond
	// rowRate is how many misses and writes a second the Redis clients ask for meanwhile, of all shards together.
	rowRate = 200
)

// sqlOverload offers SQL statements for one shard, at half and at five times the rate that its client slots can serve,
// while Redis clients ask for rows that are not cached. It starts and stops a cluster of its own.
func (r *rig) sqlOverload(ctx context.Context) ([]gauge.Figure, error) {
	own := &rig{Runner: r.Runner, o: r.o}
	own.o.Sidecars, own.o.Budget, own.o.RowTime = sqlSidecars, sqlBudget, 0
	own.endpoint = &localcluster.Endpoint{Keys: map[string]string{"query_wait": sqlQueryWait.String()}}
	if err := own.start(ctx); err != nil {
		return nil, err
	}
	var half, five []sqlResult
	for range r.o.Rounds {
		capacity, err := own.sqlCapacity(ctx)
		if err != nil {
			return nil, err
		}
		low, err := own.sqlRound(ctx, capacity, normal)
		if err != nil {
			return nil, err
		}
		high, err := own.sqlRound(ctx, capacity, 5)
		if err != nil {
			return nil, err
		}
		fmt.Fprintf(r.Log, "  %+v\n  %+v\n", low, high)
		half, five = append(half, low), append(five, high)
	}
	return sqlFigures(half, five), nil
}

// sqlResult is one round of one load. Rates are per second, and times in ms.
type sqlResult struct {
	capacity, served float64
	servedOfAsked    float64
	servedP99        float64
	leastServed      float64 // the statements of the sidecar that served fewest, relative to the mean
	lastRefusal      float64
	odd              float64 // statements that were neither served nor refused as overload
	sessions, opened float64
	misses, missP99  float64 // the share that was served, and their time
	said             string  // the first odd error
}

func sqlFigures(half, five bench.Series[sqlResult]) []gauge.Figure {
	all, said := slices.Concat(half, five), "none"
	if i := slices.IndexFunc(all, func(x sqlResult) bool { return x.said != "" }); i >= 0 {
		said = all[i].said
	}
	sessions := all.Each(func(x sqlResult) float64 { return x.sessions })
	return []gauge.Figure{
		gauge.Judge(fmt.Sprintf("%d sidecars with %d SQL clients each: sessions on a shard", sqlSidecars, sqlClients),
			gauge.Limit{Most: sqlBudget}, []float64{slices.Max(sessions)}, "the most that was seen in any round"),
		gauge.Judge("SQL, half the load: served : asked", gauge.Limit{Least: 0.99},
			half.Each(func(x sqlResult) float64 { return x.servedOfAsked }), "p99 %.0f ms for a statement of %v",
			half.Median(func(x sqlResult) float64 { return x.servedP99 }), sqlStatementTime),
		gauge.Judge("SQL, 5 times the load: served : capacity", gauge.Limit{Least: 0.9},
			five.Each(func(x sqlResult) float64 { return x.served / x.capacity }),
			"%d direct sessions serve %.1f/s; %.1f sessions opened a second", sqlSessions,
			five.Median(func(x sqlResult) float64 { return x.capacity }),
			five.Median(func(x sqlResult) float64 { return x.opened })),
		gauge.Judge("SQL, 5 times the load: the sidecar that served least : the mean", gauge.Limit{Least: 0.5},
			five.Each(func(x sqlResult) float64 { return x.leastServed }), "%d sidecars take turns at %d sessions",
			sqlSidecars, sqlSessions),
		gauge.Judge("SQL, 5 times the load: the last refusal, ms after it was asked",
			gauge.Limit{Most: float64(sqlQueryWait.Milliseconds())},
			five.Each(func(x sqlResult) float64 { return x.lastRefusal }), "query_wait is %v", sqlQueryWait),
		gauge.Judge("SQL, 5 times the load: cache misses served : asked", gauge.Limit{Least: 0.99},
			five.Each(func(x sqlResult) float64 { return x.misses }), "p99 %.0f ms",
			five.Median(func(x sqlResult) float64 { return x.missP99 })),
		gauge.Judge("SQL: neither served nor refused as overload", gauge.Limit{Exact: true},
			[]float64{slices.Max(all.Each(func(x sqlResult) float64 { return x.odd }))}, "%s", said),
	}
}

// sqlCapacity is how many statements a second sqlSessions connections to the first shard itself can run.
func (r *rig) sqlCapacity(ctx context.Context) (float64, error) {
	const each = 10
	direct, err := connectSQL(ctx, r.cluster.Shards[0].DSN(), sqlSessions)
	if err != nil {
		return 0, err
	}
	defer direct.close(ctx)
	took, err := bench.Together(sqlSessions, func(i int) error {
		for _, id := range r.rows[0][:each] {
			if err := runStatement(ctx, direct.all[i], id); err != nil {
				return err
			}
		}
		return nil
	})
	return sqlSessions * each / took.Seconds(), err
}

// sqlRound offers a multiple of capacity. It judges the time after the queues have filled.
func (r *rig) sqlRound(ctx context.Context, capacity, times float64) (res sqlResult, err error) {
	rows, err := r.gather(ctx)
	if err != nil {
		return res, err
	}
	defer rows.hangup()
	var pools []*sqlPool
	length := sqlQueryWait + r.seconds(15)
	seen, err := r.watch.during(func() error {
		for _, s := range r.cluster.Sidecars {
			pool, err := connectSQL(ctx, s.DSN(), sqlClients)
			if err != nil {
				return err
			}
			pools = append(pools, pool)
		}
		return nil
	})
	defer func() {
		for _, pool := range pools {
			pool.close(ctx)
		}
	}()
	if err != nil {
		return res, err
	}
	loaded, err := r.watch.during(func() error {
		var group errgroup.Group
		group.Go(func() error { return errors.Join(rows.offer(ctx, rowRate, length), rows.drain(ctx)) })
		group.Go(func() error { return offerSQL(ctx, pools, r.rows[0], times*capacity, length) })
		return group.Wait()
	})
	if err != nil {
		return res, err
	}

	var all events
	var bySidecar []int
	for _, pool := range pools {
		all = append(all, pool.events...)
		bySidecar = append(bySidecar, pool.events.ended(sqlQueryWait, length).count(served))
		res.said = cmp.Or(res.said, pool.said)
	}
	total := float64(all.ended(sqlQueryWait, length).count(served))
	misses := rows.due(0, rows.now()).of(0).reads()
	res.capacity, res.served = capacity, total/(length-sqlQueryWait).Seconds()
	res.servedOfAsked, res.servedP99 = float64(all.count(served))/float64(len(all)), all.percentile(0.99, served)
	res.leastServed = float64(slices.Min(bySidecar)) * sqlSidecars / max(total, 1)
	res.lastRefusal, res.odd = all.percentile(1, shed), float64(all.count(refused))
	res.sessions, res.opened = float64(seen.and(loaded).most), float64(loaded.opened)/length.Seconds()
	res.misses, res.missP99 = float64(misses.count(served))/float64(len(misses)), misses.percentile(0.99, served)
	return res, nil
}
