package main

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/localcluster"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const readsPerTurn = 2000

// consistent compares the shards' CPU time for short reads with that through a sidecar with consistent_reads: false.
func (r *rig) consistent(ctx context.Context) (figures []gauge.Figure, err error) {
	if err := r.create(ctx, "accounts", 20*tenants); err != nil {
		return nil, err
	}
	peer := r.cluster.NewSidecar("a2", 2)
	peer.Endpoint = &localcluster.Endpoint{Users: r.sidecar.Endpoint.Users, Keys: map[string]string{"consistent_reads": "false"}}
	if err := peer.Start(ctx); err != nil {
		return nil, err
	}
	defer func() { _ = peer.Stop() }() // its figures are taken
	unchecked, err := r.Connect(ctx, peer.DSN())
	if err != nil {
		return nil, err
	}
	onHome, onSecond := r.shards[0].tenants[0], r.shards[1].tenants[0]
	for _, read := range []struct {
		what, sql string
		rows      int64
		args      []any
	}{
		{"a read by key", "select * from accounts where tenant = $1 and id = $2", 1, []any{onSecond, onSecond}},
		{"a read of two shards", "select * from accounts where tenant in ($1, $2) order by id limit 10", 10, []any{onHome, onSecond}},
	} {
		rounds := bench.Rounds{Count: r.o.Rounds, WarmUp: 1, Rotate: true}
		micros, err := bench.Interleave(rounds, 2, func(i int) (float64, error) {
			conn := []*pgx.Conn{r.endpoint, unchecked}[i]
			return r.sessionTime(ctx, func() error {
				tag, err := conn.Exec(ctx, read.sql, read.args...)
				if err == nil && tag.RowsAffected() != read.rows {
					err = fmt.Errorf("%s gave %d rows, want %d", read.sql, tag.RowsAffected(), read.rows)
				}
				return err
			})
		})
		if err != nil {
			return figures, err
		}
		figures = append(figures,
			bench.Compare("shards' CPU time, "+read.what, gauge.Limit{Most: 1.3}, micros[0], micros[1], "%.0f : %.0f µs"))
	}
	return bench.Against("consistent_reads: false", figures...), nil
}

// sessionTime returns the microseconds of CPU time that the clients' sessions on all shards take for one read.
func (r *rig) sessionTime(ctx context.Context, read func() error) (float64, error) {
	if err := read(); err != nil { // it opens the sessions
		return 0, err
	}
	before, after, err := bench.Around(func() (map[int]time.Duration, error) { return r.sessionTimes(ctx) }, func() (err error) {
		for i := 0; i < readsPerTurn && err == nil; i++ {
			err = read()
		}
		return err
	})
	var used time.Duration
	for pid, total := range after {
		used += total - before[pid]
	}
	return used.Seconds() * 1e6 / readsPerTurn, err
}

// sessionTimes returns the CPU time that each session of the clients' role has used, by its process.
func (r *rig) sessionTimes(ctx context.Context) (map[int]time.Duration, error) {
	times := map[int]time.Duration{}
	for _, s := range r.shards {
		rows, _ := s.admin.Query(ctx, "select pid from pg_stat_activity where usename = $1", role) // rows has the error
		pids, err := pgx.CollectRows(rows, pgx.RowTo[int])
		if err != nil {
			return nil, err
		}
		maps.Copy(times, bench.ProcessorTimes(pids))
	}
	return times, nil
}
