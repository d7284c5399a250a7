package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/loadtest/gauge"
)

// listed returns n elements, in whose format %[1]d is their number.
func listed(n int, format string) string {
	var list strings.Builder
	for i := range n {
		fmt.Fprintf(&list, ","+format, 1_000_000+i)
	}
	return list.String()[1:]
}

// The lists are statements of any length.
var lists = []struct{ what, sql, element string }{
	{"IN", "select count(*) from bulk where id in (%s)", "%d"},
	{"IN of shard keys", "select count(*) from bulk where tenant in (%s)", "%d"},
	{"array of shard keys", "select count(*) from bulk where tenant = any ('{%s}')", "%d"},
	{"INSERT", "insert into bulk (id, tenant, amount) values %s", "(%[1]d,%[1]d,1)"},
	{"UPDATE FROM VALUES", "update bulk set amount = v.a from (values %s) v (i, a) where id = v.i", "(%d,1)"},
	{"join with VALUES", "select count(*) from bulk join (values %s) v (i) on id = v.i", "(%d)"},
	{"IN of calls", "select count(*) from bulk where id in (%s)", "abs(%d)"},
}

// large measures the sidecar's peak for very large statements, which it may refuse, and how their time grows.
func (r *rig) large(ctx context.Context) (figures []gauge.Figure, _ error) {
	if err := r.create(ctx, "bulk", 1000); err != nil {
		return nil, err
	}
	for _, list := range lists {
		statement := func(n int) (weighed, error) {
			w, err := r.weigh(ctx, fmt.Sprintf("%s, %d", list.what, n), fmt.Sprintf(list.sql, listed(n, list.element)))
			figures = append(figures, w.peak)
			return w, err
		}
		short, err := statement(10_000)
		if err != nil {
			return figures, err
		}
		long, err := statement(100_000)
		if err == nil && short.refusal == nil && long.refusal == nil {
			figures = append(figures, gauge.Judge("time of 100,000 : 10,000, "+list.what, gauge.Limit{Most: 15},
				[]float64{long.seconds / short.seconds}, "%.2f : %.2f s", long.seconds, short.seconds))
		}
		// The longest list that is admitted has the highest peak. Each refusal tells by how much to shorten it.
		for n := 2_000_000; err == nil && n > 0; {
			long, err = statement(n)
			n = int(float64(n) * long.shareThatFits())
		}
		if err != nil {
			return figures, err
		}
	}
	for _, size := range []int{20, 30, 60} { // the last is more than a sidecar gathers
		literal := "select count(*) from bulk where name = '" + strings.Repeat("x", size<<20) + "'"
		gathered := fmt.Sprintf("select length(percentile_disc(0.5) within group (order by v)) "+
			"from (select rpad(id::text, %d, 'x') v from bulk) wide", size<<20/1000)
		for _, s := range []struct{ what, sql string }{{"a literal", literal}, {"gathered rows", gathered}} {
			w, err := r.weigh(ctx, fmt.Sprintf("%s of %d MiB", s.what, size), s.sql)
			if figures = append(figures, w.peak); err != nil {
				return figures, err
			}
		}
	}
	return figures, nil
}

// weighed is what one statement has cost.
type weighed struct {
	peak    gauge.Figure
	seconds float64
	refusal *pgconn.PgError // for its size; nil if it was answered
}

// weigh runs a statement in a new sidecar, and rolls it back.
func (r *rig) weigh(ctx context.Context, what, sql string) (w weighed, _ error) {
	outcome := "answered"
	f, err := r.footprint(ctx, "bulk", func() error {
		err := execute(ctx, r.endpoint, "begin", sql)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && (pg.Code == "54000" || pg.Code == "0A000") {
			w.refusal, outcome, err = pg, "refused with "+pg.Code, nil
		}
		return errors.Join(err, execute(ctx, r.endpoint, "rollback"))
	})
	w.seconds = f.took.Seconds()
	w.peak = gauge.Judge("peak MiB, "+what, gauge.Limit{Most: 512}, []float64{f.peak},
		"%.1f MiB of text; %s in %.2f s", float64(len(sql))/(1<<20), outcome, w.seconds)
	return w, err
}

// shareThatFits returns how much of a refused statement is likely to be admitted; 0 if it was answered.
func (w weighed) shareThatFits() float64 {
	if w.refusal == nil {
		return 0
	}
	var needed, limit float64
	const form = "the statement needs about %f MiB in the sidecar, whose limit is %f MiB"
	if _, err := fmt.Sscanf(w.refusal.Message, form, &needed, &limit); err != nil {
		return 0.5 // another limit has refused it
	}
	return 0.97 * limit / needed
}
