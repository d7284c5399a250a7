package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	// accounts is the number of rows that pgbench reads at the scale 1.
	accounts = 100_000
	// accountsKeyspace continues the list with which the sidecar's configuration ends. %s takes more keys.
	accountsKeyspace = `  - { name: account, pattern: "account:{aid:int}", table: public.pgbench_accounts, ttl: 10h,
      sql_reads: cached%s }
`
	near = ", near: 5ms"
	// warmLimit bounds the time until all rows are cached.
	warmLimit = 5 * time.Minute
)

// The sidecar's counters that say where answers come from.
const (
	cachedReadsMetric = "ringside_sql_cached_reads_total"
	nearHitsMetric    = "ringside_near_hits_total"
	loadsMetric       = "ringside_cache_loads_total"
)

// cachedSelects compares pgbench -S on cached rows with the same straight to PostgreSQL. keys are more of the keyspace.
func (r *rig) cachedSelects(name, mode, keys string) gauge.Measure {
	return gauge.Measure{Name: name, Run: func(ctx context.Context) ([]gauge.Figure, error) {
		if err := r.cacheAccounts(ctx, keys); err != nil {
			return nil, err
		}
		got, err := bench.Interleave(bench.Rounds{Count: r.o.Rounds, Rotate: true}, 2, func(i int) (t turn, err error) {
			if i == 0 {
				return r.cachedTurn(ctx, mode)
			}
			err = r.load(ctx, r.direct, mode, &t)()
			return t, err
		})
		if err != nil {
			return nil, err
		}
		ours, direct := got[0], got[1]
		return []gauge.Figure{
			compareRate("throughput", gauge.Limit{Least: 1.5}, ours, direct).Against(directPeer),
			gauge.Judge("% answered from the cache", gauge.Limit{Least: 99}, ours.Each(percentOf(cachedReadsMetric)),
				"%.1f %% near hits, %.1f %% loads",
				ours.Median(percentOf(nearHitsMetric)), ours.Median(percentOf(loadsMetric))),
			gauge.Judge("us of the sidecar's processor time", gauge.Limit{}, ours.Each(turn.proxyTime),
				"for each transaction"),
		}, r.sidecar.profileTurn(ctx, r.o.Profiles, name, pgbench(mode).Run)
	}}
}

// cacheAccounts gives the sidecar the keyspace, and reads all rows until none needs a load: those that are cached
// before the shard's changes are followed expire at once. With near it goes on while the near hits grow.
func (r *rig) cacheAccounts(ctx context.Context, keys string) error {
	extra := fmt.Sprintf(accountsKeyspace, keys)
	if r.sidecar.Extra == extra {
		return nil
	}
	r.sidecar.Extra = extra
	if err := r.restartProxies(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, warmLimit)
	defer cancel()
	for lastHits := 0.0; ; {
		grown, err := r.sidecar.metricsGrowth(ctx, func() error { return r.readAccounts(ctx) })
		if err != nil {
			return fmt.Errorf("caching pgbench's rows: %w", err)
		}
		hits := grown(nearHitsMetric)
		nearIsFull := keys != near || hits > 0 && hits < lastHits+accounts/100
		if lastHits = hits; nearIsFull && grown(loadsMetric) < accounts/1000 {
			return nil
		}
	}
}

func (r *rig) readAccounts(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for first := range clients {
		group.Go(func() error {
			conn, err := pgconn.Connect(ctx, r.ringside().dsn)
			if err != nil {
				return err
			}
			defer conn.Close(ctx)
			for id := first + 1; id <= accounts && err == nil; id += clients {
				err = conn.Exec(ctx, selectBalance+strconv.Itoa(id)).Close()
			}
			return err
		})
	}
	return group.Wait()
}

// cachedTurn runs pgbench once through the endpoint.
func (r *rig) cachedTurn(ctx context.Context, mode string) (t turn, err error) {
	t.grown, err = r.sidecar.metricsGrowth(ctx, func() error {
		used, err := bench.CPU(r.sidecar.PID(), r.load(ctx, r.sidecar.DSN(), mode, &t))
		t.processor = used / t.transactions
		return err
	})
	return t, err
}

// metricsGrowth runs work, and returns by how much each of the sidecar's counters has grown meanwhile.
func (s sidecar) metricsGrowth(ctx context.Context, work func() error) (func(name string) float64, error) {
	before, after, err := bench.Around(func() (string, error) { return s.cluster.Metrics(ctx) }, work)
	return func(name string) float64 { return bench.MetricSum(name, after) - bench.MetricSum(name, before) }, err
}

// percentOf returns the growth of a counter in a turn, in percent of its transactions.
func percentOf(metric string) func(turn) float64 {
	return func(t turn) float64 { return 100 * t.grown(metric) / t.transactions }
}
