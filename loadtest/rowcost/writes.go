package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// Clients that write, each rows of its own, one after the other: one alone, which finds nobody in its way, and so many.
const (
	writeClients = 4
	writeCount   = 150 // of each client and turn
)

// The statement by which ringside writes SET user:ID {"visits":N}, and the plainest one that does the same to a row that is there.
const (
	upsert = `with changed as (update "users" as t set "visits" = given."visits" from json_populate_record(null::"users", $1::json) as given
where t."id" = $2::bigint returning 1), inserted as (insert into "users" ("id", "visits") overriding system value select $2::bigint, given."visits"
from json_populate_record(null::"users", $1::json) as given where not exists (select from changed) on conflict ("id") do nothing returning 1)
select exists (select from changed), exists (select from inserted), null::bigint`
	plainUpdate = `update users set visits = $2 where id = $1`
)

// pgxSettings are pgx's defaults, and its fastest way to run one statement: a single round trip, without parsing or a
// transaction around it. Each client waits for its write, as it does with ringside, so there is nothing to batch.
const pgxSettings = "pgx: statements prepared once (cache_statement), autocommit, one connection per client"

// writes compares the time of a write with that of the same statement sent directly, by as many clients, which take turns.
func (r *rig) writes(ctx context.Context) ([]gauge.Figure, error) {
	all, err := r.dial(ctx, writeClients, 1)
	if err != nil {
		return nil, err
	}
	direct := make([]*pgx.Conn, writeClients)
	for i := range direct {
		if direct[i], err = r.Connect(ctx, r.cluster.Shards[0].DSN()); err != nil {
			return nil, err
		}
	}
	caches, err := r.Dial(ctx, writeClients, r.cluster.Caches[0].Addr())
	if err != nil {
		return nil, err
	}
	first, err := r.fresh(writeClients)
	if err != nil {
		return nil, err
	}
	for i, c := range all {
		if _, err := c.Ask("SET", key(first+i), `{"visits":1}`); err != nil {
			return nil, err
		}
	}
	ways := map[string]func(i, n int) error{
		"ringside": func(i, n int) error {
			_, err := all[i].Ask("SET", key(first+i), fmt.Sprintf(`{"visits":%d}`, n))
			return err
		},
		"direct": func(i, n int) error {
			_, err := direct[i].Exec(ctx, upsert, fmt.Sprintf(`{"visits":%d}`, n), first+i)
			return err
		},
		// What no sidecar can do without: the way to it and back, and one to the cache server after the commit. No poison, no fence, no transaction.
		"floor": func(i, n int) error {
			_, err := direct[i].Exec(ctx, upsert, fmt.Sprintf(`{"visits":%d}`, n), first+i)
			if err == nil {
				_, err = all[i].Ask("GETDEL", "plain")
			}
			return err
		},
		// The same without any sidecar: what an application pays that invalidates its own cache.
		"cache-aside": func(i, n int) error {
			_, err := direct[i].Exec(ctx, upsert, fmt.Sprintf(`{"visits":%d}`, n), first+i)
			if err == nil {
				_, err = caches[i].Ask("DEL", "plain")
			}
			return err
		},
		"plain": func(i, n int) error {
			_, err := direct[i].Exec(ctx, plainUpdate, first+i, n)
			return err
		},
	}
	type turn struct {
		way     string
		clients int
	}
	var turns []turn
	for _, n := range []int{1, writeClients} {
		for _, way := range []string{"direct", "ringside", "floor", "cache-aside", "plain"} {
			turns = append(turns, turn{way, n})
		}
	}
	medians, err := bench.Interleave(bench.Rounds{Count: r.o.Rounds}, len(turns), func(t int) (float64, error) {
		way, times := turns[t].way, make([][]time.Duration, turns[t].clients)
		_, err := bench.Together(len(times), func(i int) error {
			for k := range r.o.Scaled(writeCount) {
				began := time.Now()
				if err := ways[way](i, k); err != nil {
					return err
				}
				times[i] = append(times[i], time.Since(began))
			}
			return nil
		})
		if err != nil {
			return 0, fmt.Errorf("%s: %w", way, err)
		}
		return p50(times), nil
	})
	if err != nil {
		return nil, err
	}
	if err := r.sameStatement(ctx); err != nil {
		return nil, err
	}
	var figures []gauge.Figure
	for _, clients := range []int{1, writeClients} {
		for _, c := range []struct {
			what, way, with string
			limit           gauge.Limit
		}{
			{"the floor (pgx, then one deletion through the sidecar)", "ringside", "floor", gauge.Limit{Most: 1.8}},
			{"pgx, then one deletion straight in Redis", "ringside", "cache-aside", gauge.Limit{}},
			{"the same statement by pgx", "ringside", "direct", gauge.Limit{}},
			{"a plain UPDATE by pgx", "ringside", "plain", gauge.Limit{}},
			{"the floor: pgx, then deleting a plain key : pgx", "floor", "direct", gauge.Limit{}},
		} {
			of := func(way string) []float64 { return medians[slices.Index(turns, turn{way, clients})] }
			figures = append(figures, bench.Compare(fmt.Sprintf("p50 of a write, clients: %d; %s", clients, c.what),
				c.limit, of(c.way), of(c.with), "%.2f : %.2f ms").Against(pgxSettings))
		}
	}
	return figures, nil
}

// sameStatement makes sure that both have sent what is one statement to the shard.
func (r *rig) sameStatement(ctx context.Context) error {
	var n int
	err := r.shard.QueryRow(ctx, `select count(distinct queryid) from pg_stat_statements where query like 'with changed as (update%visits%' and calls > 1`).Scan(&n)
	if err == nil && n != 1 {
		err = fmt.Errorf("what ringside writes is another statement than the one it is compared with: the shard has seen %d", n)
	}
	return err
}
