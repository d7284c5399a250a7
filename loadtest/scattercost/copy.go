package main

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"ringside/loadtest/gauge"
)

const copyRows = 300_000

// copyIn compares COPY through the endpoint with two direct ones. One fills a table on one server that has no guard and
// no index of ringside's. The other fills the sharded table, on all shards at once, from input that is already split.
func (r *rig) copyIn(ctx context.Context) ([]gauge.Figure, error) {
	if err := r.create(ctx, "imports", 0); err != nil {
		return nil, err
	}
	home := r.shards[0]
	if err := execute(ctx, home.direct, "create table public.plain_imports"+columns); err != nil {
		return nil, err
	}
	rows := r.o.Scaled(copyRows)
	whole, split := r.copyInput(rows)
	load := func(conn *pgx.Conn, table string, input []byte) error {
		_, err := conn.PgConn().CopyFrom(ctx, bytes.NewReader(input), "copy "+table+" from stdin")
		return err
	}
	tables := []string{"imports", "plain_imports", "imports"} // by turn
	seconds, err := r.alternate(func(turn int) error { return r.checkAndEmpty(ctx, tables[turn], rows) },
		func() error { return load(r.endpoint, tables[0], whole) },
		func() error { return load(home.direct, tables[1], whole) },
		func() error {
			return r.onShards(func(i int, s shard) error { return load(s.direct, tables[2], split[i]) })
		})
	if err != nil {
		return nil, err
	}
	rate := func(turn int) float64 { return float64(rows) / gauge.Median(seconds[turn]) / 1000 }
	against := func(what string, turn int) gauge.Figure {
		return gauge.Judge(what, gauge.Limit{Least: 0.5}, gauge.Ratios(seconds[turn], seconds[0]),
			"%.0f : %.0f k rows/s", rate(0), rate(turn))
	}
	return []gauge.Figure{against("rate, beside a plain table", 1), against("rate, beside the sharded table", 2)}, nil
}

// copyInput returns rows in COPY's text format: all of them, and those of each shard.
func (r *rig) copyInput(rows int) (whole []byte, split [shardCount][]byte) {
	var owner [tenants]int
	for i, s := range r.shards {
		for _, tenant := range s.tenants {
			owner[tenant] = i
		}
	}
	for id := range rows {
		start, tenant := len(whole), id%tenants
		whole = fmt.Appendf(whole, "%d\t%d\t%d\t%d.%02d\tevent %d\n", tenant, id, id%7, id%1000, id%100, id)
		split[owner[tenant]] = append(split[owner[tenant]], whole[start:]...)
	}
	return whole, split
}

// checkAndEmpty fails unless the shards that have a table have so many rows in it.
func (r *rig) checkAndEmpty(ctx context.Context, table string, rows int) error {
	var found atomic.Int64
	err := r.onShards(func(i int, s shard) error {
		if i > 0 && !r.created[table] {
			return nil
		}
		var n int64
		if err := s.admin.QueryRow(ctx, "select count(*) from public."+table).Scan(&n); err != nil {
			return err
		}
		found.Add(n)
		return execute(ctx, s.admin, "truncate public."+table)
	})
	if err == nil && found.Load() != int64(rows) {
		err = fmt.Errorf("%s has %d rows after COPY, want %d", table, found.Load(), rows)
	}
	return err
}
