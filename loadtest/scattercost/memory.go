package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	streamRows = 10_000_000
	pageRows   = 50
	// A slow client stops once for stall, while the shards could send much of the result, and then for a millisecond
	// after every slowBatch rows.
	stall     = 5 * time.Second
	slowBatch = 500
)

// A reading is a query whose result the client reads to the end.
type reading struct {
	what, sql string
	rows      int
	slow      bool
}

// A footprint is the resident memory of the sidecar, in MiB, and how long it has worked.
type footprint struct {
	before, peak float64
	took         time.Duration
}

// page measures how much the sidecar grows for page 100.
func (r *rig) page(ctx context.Context) ([]gauge.Figure, error) {
	rows := r.o.Scaled(eventRows)
	if err := r.create(ctx, "events", rows); err != nil {
		return nil, err
	}
	sql := fmt.Sprintf("select * from events order by amount desc, id limit %d offset %d", pageRows, 99*pageRows)
	var growth []float64
	for range r.o.Rounds {
		f, err := r.footprint(ctx, "events", func() error { return r.read(ctx, reading{sql: sql, rows: pageRows}) })
		if err != nil {
			return nil, err
		}
		growth = append(growth, f.peak-f.before)
	}
	return []gauge.Figure{gauge.Judge("growth for page 100, MiB", gauge.Limit{Most: 8}, growth,
		"pages of %d among %d rows", pageRows, rows)}, nil
}

// stream measures the sidecar's peak while a large table passes through it.
func (r *rig) stream(ctx context.Context) ([]gauge.Figure, error) {
	const unordered, ordered = "select * from history", "select * from history order by id"
	return r.peaks(ctx,
		reading{what: "unordered", sql: unordered},
		reading{what: "ordered", sql: ordered},
		reading{what: "unordered, slow client", sql: unordered, slow: true},
		reading{what: "ordered, slow client", sql: ordered, slow: true})
}

// streamCollated is stream for an order in which only a shard can put the rows.
func (r *rig) streamCollated(ctx context.Context) ([]gauge.Figure, error) {
	return r.peaks(ctx, reading{what: "ordered by ICU", sql: `select * from history order by name collate "en-x-icu"`})
}

// peaks makes each reading of the table history once.
func (r *rig) peaks(ctx context.Context, readings ...reading) (figures []gauge.Figure, _ error) {
	rows := r.o.Scaled(streamRows)
	if err := r.create(ctx, "history", rows); err != nil {
		return nil, err
	}
	for _, q := range readings {
		q.rows = rows
		f, err := r.footprint(ctx, "history", func() error { return r.read(ctx, q) })
		if err != nil {
			return figures, fmt.Errorf("%s: %w", q.what, err)
		}
		figures = append(figures, gauge.Judge("peak MiB, "+q.what, gauge.Limit{Most: 64}, []float64{f.peak},
			"%.1f MiB before; %d rows in %.1f s", f.before, rows, f.took.Seconds()))
	}
	return figures, nil
}

// footprint has a new process do work, whose peak owes nothing to an earlier one.
func (r *rig) footprint(ctx context.Context, table string, work func() error) (f footprint, err error) {
	if err := errors.Join(r.endpoint.Close(ctx), bench.Restart(ctx, r.sidecar)); err != nil {
		return f, err
	}
	if r.endpoint, err = r.Connect(ctx, r.sidecar.DSN()); err != nil {
		return f, err
	}
	// The first scatter opens the sessions, reads the catalog and pages the program in.
	if err := execute(ctx, r.endpoint, "select * from "+table+" order by tenant, id limit 1"); err != nil {
		return f, err
	}
	before, err := gauge.ResidentKiB(r.sidecar.PID())
	if err != nil {
		return f, err
	}
	began := time.Now()
	if err := work(); err != nil {
		return f, err
	}
	peak, err := gauge.PeakResidentKiB(r.sidecar.PID())
	return footprint{float64(before) / 1024, float64(peak) / 1024, time.Since(began)}, err
}

func (r *rig) read(ctx context.Context, q reading) error {
	result := r.endpoint.PgConn().ExecParams(ctx, q.sql, nil, nil, nil, nil)
	rows := 0
	for ; result.NextRow(); rows++ {
		if q.slow && rows == 0 {
			time.Sleep(time.Duration(float64(stall) * r.o.Scale))
		} else if q.slow && rows%slowBatch == 0 {
			time.Sleep(time.Millisecond)
		}
	}
	_, err := result.Close()
	if err == nil && rows != q.rows {
		err = fmt.Errorf("%s gave %d rows, want %d", q.sql, rows, q.rows)
	}
	return err
}
