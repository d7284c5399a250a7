package main

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"ringside/loadtest/gauge"
)

const (
	eventRows      = 1_000_000
	queriesPerTurn = 5
	report         = "select count(*), sum(amount), avg(amount), max(id) from events group by kind"
)

// aggregate compares a scatter with the same query sent to all shards at once, whose results nobody merges.
func (r *rig) aggregate(ctx context.Context) ([]gauge.Figure, error) {
	rows := r.o.Scaled(eventRows)
	if err := r.create(ctx, "events", rows); err != nil {
		return nil, err
	}
	var counted atomic.Int64
	ask := func(conn *pgx.Conn) error {
		var n int64
		groups, _ := conn.Query(ctx, report) // groups has the error
		_, err := pgx.ForEachRow(groups, []any{&n, nil, nil, nil}, func() error {
			counted.Add(n)
			return nil
		})
		return err
	}
	repeat := func(query func() error) func() error {
		return func() (err error) {
			for i := 0; i < queriesPerTurn && err == nil; i++ {
				err = query()
			}
			return err
		}
	}
	check := func(int) error {
		if n := counted.Swap(0); n != int64(rows)*queriesPerTurn {
			return fmt.Errorf("%d queries have counted %d rows, want %d each", queriesPerTurn, n, rows)
		}
		return nil
	}
	seconds, err := r.alternate(check,
		repeat(func() error { return ask(r.endpoint) }),
		repeat(func() error { return r.onShards(func(_ int, s shard) error { return ask(s.direct) }) }))
	if err != nil {
		return nil, err
	}
	each := func(turn int) float64 { return gauge.Median(seconds[turn]) * 1000 / queriesPerTurn }
	return []gauge.Figure{gauge.Judge(fmt.Sprintf("time for %d rows", rows), gauge.Limit{Most: 1.3},
		gauge.Ratios(seconds[0], seconds[1]), "%.1f : %.1f ms", each(0), each(1))}, nil
}
