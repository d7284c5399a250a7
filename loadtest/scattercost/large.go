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
	// peak adds the figure for a statement, and returns its seconds; 0 if it is refused.
	peak := func(what, sql string) (float64, error) {
		outcome := "answered"
		f, err := r.footprint(ctx, "bulk", func() error {
			err := execute(ctx, r.endpoint, "begin", sql)
			if pg, ok := errors.AsType[*pgconn.PgError](err); ok && (pg.Code == "54000" || pg.Code == "0A000") {
				outcome, err = "refused with "+pg.Code, nil
			}
			return errors.Join(err, execute(ctx, r.endpoint, "rollback"))
		})
		figures = append(figures, gauge.Judge("peak MiB, "+what, gauge.Limit{Most: 512}, []float64{f.peak},
			"%.1f MiB of text; %s in %.2f s", float64(len(sql))/(1<<20), outcome, f.took.Seconds()))
		if outcome != "answered" {
			return 0, err
		}
		return f.took.Seconds(), err
	}
	for _, list := range lists {
		var took []float64
		for _, n := range []int{10_000, 100_000, 300_000, 1_000_000} {
			seconds, err := peak(fmt.Sprintf("%s, %d", list.what, n), fmt.Sprintf(list.sql, listed(n, list.element)))
			if took = append(took, seconds); err != nil {
				return figures, err
			}
		}
		if took[0] > 0 && took[1] > 0 {
			figures = append(figures, gauge.Judge("time of 100,000 : 10,000, "+list.what, gauge.Limit{Most: 15},
				[]float64{took[1] / took[0]}, "%.2f : %.2f s", took[1], took[0]))
		}
	}
	for _, size := range []int{20, 30, 60} { // the last is more than a sidecar gathers
		literal := "select count(*) from bulk where name = '" + strings.Repeat("x", size<<20) + "'"
		gathered := fmt.Sprintf("select length(percentile_disc(0.5) within group (order by v)) "+
			"from (select rpad(id::text, %d, 'x') v from bulk) wide", size<<20/1000)
		_, err := peak(fmt.Sprintf("a literal of %d MiB", size), literal)
		if err == nil {
			_, err = peak(fmt.Sprintf("%d MiB of rows", size), gathered)
		}
		if err != nil {
			return figures, err
		}
	}
	return figures, nil
}
