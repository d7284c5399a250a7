package main

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"ringside/internal/childproc"
	"ringside/loadtest/gauge"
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

// cachedTurns are what the endpoint has reached, by round. The shares are in percent of the transactions.
type cachedTurns struct{ rate, processor, cached, near, loaded []float64 }

// cachedSelects compares pgbench -S on cached rows with the same straight to PostgreSQL. keys are more of the keyspace.
func (r *rig) cachedSelects(name, mode, keys string) gauge.Measure {
	return gauge.Measure{Name: name, Run: func(ctx context.Context) ([]gauge.Figure, error) {
		if err := r.cacheAccounts(ctx, keys); err != nil {
			return nil, err
		}
		server, err := r.serverDSN()
		if err != nil {
			return nil, err
		}
		var ours cachedTurns
		var direct []float64
		seconds := max(1, int(turnSeconds*r.o.Scale))
		contestants := [2]func() error{
			func() error { return r.cachedTurn(ctx, mode, seconds, &ours) },
			func() error {
				_, rate, err := pgbench(ctx, proxy{dsn: server}, mode, seconds)
				direct = append(direct, rate)
				return err
			},
		}
		for round := range r.o.Rounds {
			for i := range contestants {
				if err := contestants[(round+i)%2](); err != nil {
					return nil, err
				}
			}
		}
		return []gauge.Figure{
			gauge.Judge("throughput", gauge.Limit{Least: 1.5}, gauge.Ratios(ours.rate, direct), "%.0f : %.0f tps",
				gauge.Median(ours.rate), gauge.Median(direct)).Against("PostgreSQL, with a session for each client"),
			gauge.Judge("% answered from the cache", gauge.Limit{Least: 99}, ours.cached,
				"%.1f %% near hits, %.1f %% loads", gauge.Median(ours.near), gauge.Median(ours.loaded)),
			gauge.Judge("us of the sidecar's processor time", gauge.Limit{}, ours.processor, "for each transaction"),
		}, r.profileSelects(ctx, name, mode)
	}}
}

// serverDSN leads straight to the shard, as the endpoint's user.
func (r *rig) serverDSN() (string, error) {
	server, err := url.Parse(r.cluster.Shards[0].DSN())
	if err != nil {
		return "", err
	}
	server.User = url.User(role)
	return server.String(), nil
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
		grown, err := r.metricsGrowth(ctx, func() error { return r.readAccounts(ctx) })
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

// cachedTurn runs pgbench once through the endpoint, and adds the result to into.
func (r *rig) cachedTurn(ctx context.Context, mode string, seconds int, into *cachedTurns) error {
	var transactions, rate float64
	var before, after time.Duration
	grown, err := r.metricsGrowth(ctx, func() (err error) {
		if before, err = childproc.ProcessorTime(r.sidecar.PID()); err != nil {
			return err
		}
		if transactions, rate, err = pgbench(ctx, r.ringside(), mode, seconds); err != nil {
			return err
		}
		after, err = childproc.ProcessorTime(r.sidecar.PID())
		return err
	})
	if err != nil {
		return err
	}
	into.rate = append(into.rate, rate)
	into.processor = append(into.processor, float64((after-before).Microseconds())/transactions)
	into.cached = append(into.cached, 100*grown(cachedReadsMetric)/transactions)
	into.near = append(into.near, 100*grown(nearHitsMetric)/transactions)
	into.loaded = append(into.loaded, 100*grown(loadsMetric)/transactions)
	return nil
}

// metricsGrowth runs work, and returns by how much each of the sidecar's counters has grown meanwhile.
func (r *rig) metricsGrowth(ctx context.Context, work func() error) (func(name string) float64, error) {
	before, err := r.adminPage(ctx, "/metrics")
	if err != nil {
		return nil, err
	}
	if err := work(); err != nil {
		return nil, err
	}
	after, err := r.adminPage(ctx, "/metrics")
	return func(name string) float64 { return metricSum(name, string(after)) - metricSum(name, string(before)) }, err
}

// metricSum adds the series of a metric.
func metricSum(name, page string) (sum float64) {
	for line := range strings.Lines(page) {
		if strings.HasPrefix(line, name+" ") || strings.HasPrefix(line, name+"{") {
			fields := strings.Fields(line)
			n, _ := strconv.ParseFloat(fields[len(fields)-1], 64) // the sidecar writes a number there
			sum += n
		}
	}
	return sum
}
