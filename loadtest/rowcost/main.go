package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/wait"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// options are the flags.
type options struct {
	gauge.Options
	BasePort int `default:"17000" help:"First of the ports of the cluster."`
}

// What the cluster is: rows enough for every round to have cold ones.
const (
	sidecars   = 4
	cacheCount = 3
	rowCount   = 400_000
)

func main() {
	r := &rig{next: 1}
	r.Main(&bench.Program{
		Name: "rowcost", About: "Measures what rows cost through ringside, beside PostgreSQL alone.",
		Ratios: "ringside : PostgreSQL alone", Flags: &r.o, Options: &r.o.Options, ManyClients: true, Start: r.start,
		Measures: []gauge.Measure{
			r.Scoped("herd", r.herd), r.Scoped("hits", r.hits),
			r.Scoped("misses", r.misses), r.Scoped("writes", r.writes),
		},
	})
}

// rig is the cluster, and what has been used of it.
type rig struct {
	bench.Runner
	o       options
	cluster bench.Cluster
	shard   *pgx.Conn
	next    int // the first row that nobody has read
}

func (r *rig) start(ctx context.Context) (err error) {
	c := r.ClusterOptions(r.o.BasePort)
	c.Caches, c.Sidecars, c.Rows = cacheCount, sidecars, rowCount
	c.Config = "verify_rate: 0\n" // what the shard is asked is counted
	c.Settings = map[string]string{"shared_preload_libraries": "pg_stat_statements", "shared_buffers": "256MB"}
	if r.cluster, err = r.StartCluster(ctx, c); err != nil {
		return err
	}
	if r.shard, err = r.Connect(ctx, r.cluster.Shards[0].AdminDSN()); err != nil {
		return err
	}
	if _, err := r.shard.Exec(ctx, "create extension pg_stat_statements"); err != nil {
		return err
	}
	return r.settle(ctx)
}

// settle waits until every sidecar caches rows for as long as it is told to: somebody follows what others change on the shard, and has come to the end of
// what was loaded into it.
func (r *rig) settle(ctx context.Context) error {
	const limit = time.Minute
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for _, s := range r.cluster.Sidecars {
		for {
			text, err := r.cluster.Page(ctx, s, "/metrics")
			if err == nil && strings.Contains(text, `ringside_cdc_degraded{shard="s1"} 0`) {
				break
			}
			if wait.Sleep(ctx, 50*time.Millisecond) != nil {
				return errors.Join(fmt.Errorf("sidecar %s does not follow the shard within %v", s.Name, limit), err)
			}
		}
	}
	return r.followed(ctx)
}

// followed waits until what has been written to the shard up to now has been heard of: a row that is written now is, after it.
func (r *rig) followed(ctx context.Context) error {
	before, err := r.invalidated(ctx)
	if err != nil {
		return err
	}
	conn, err := pgx.Connect(ctx, r.cluster.Shards[0].DSN())
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }() // nothing is left to lose
	if _, err := conn.Exec(ctx, "update users set visits = visits where id = $1", rowCount); err != nil {
		return err
	}
	for {
		now, err := r.invalidated(ctx)
		if err != nil || now > before {
			return err
		}
		if wait.Sleep(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("nobody hears of what is written to the shard: %w", context.Cause(ctx))
		}
	}
}

// invalidated is how many rows all sidecars have heard of.
func (r *rig) invalidated(ctx context.Context) (float64, error) {
	pages, err := r.cluster.Metrics(ctx)
	return bench.MetricSum(`ringside_cdc_invalidations_total{shard="s1"}`, pages), err
}

// fresh returns the first of n rows that no measure has read yet.
func (r *rig) fresh(n int) (first int, err error) {
	if first = r.next; first+n-1 > rowCount {
		return 0, fmt.Errorf("there are not enough rows for so many rounds of that length: %d", rowCount)
	}
	r.next += n
	return first, nil
}

// asked is what the shard has been asked by now.
type asked struct{ loads, rows, statements int64 }

// asked counts all statements but those of the program itself. Of those that read rows for the cache the rows are counted too.
func (r *rig) asked(ctx context.Context) (a asked, err error) {
	err = r.shard.QueryRow(ctx, `select
coalesce(sum(calls) filter (where query like '%row_to_json(t.*)%' and query not like '%pg_stat_statements%'), 0)::bigint,
coalesce(sum(rows) filter (where query like '%row_to_json(t.*)%' and query not like '%pg_stat_statements%'), 0)::bigint,
coalesce(sum(calls) filter (where query not like '%pg_stat_statements%'), 0)::bigint from pg_stat_statements`).Scan(&a.loads, &a.rows, &a.statements)
	return a, err
}
