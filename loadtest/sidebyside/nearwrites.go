package main

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// writesPerRound is how many writes of each kind a sidecar gets in a round.
const writesPerRound = 100

// writer is one client of a sidecar, by both protocols. Its rows are not among the hot ones, whose values must stay.
type writer struct {
	redis *gauge.Conn
	sql   *pgx.Conn
}

func (w writer) row(_ context.Context, n int) error {
	_, err := w.redis.Ask("HSET", userKey(hotRows), "visits", strconv.Itoa(n))
	return err
}

func (w writer) rowBySQL(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, replyLimit)
	defer cancel()
	tag, err := w.sql.Exec(ctx, "update users set visits = $1 where id = $2", n, 2*hotRows)
	if err == nil && tag.RowsAffected() != 1 {
		err = fmt.Errorf("the reply is %q, expected was UPDATE 1", tag)
	}
	return err
}

func (w writer) plain(_ context.Context, n int) error {
	_, err := w.redis.Ask("SET", nearPrefix+"written", strconv.Itoa(n))
	return err
}

// nearWrites measures how much longer a write takes with the near cache than without. One client writes to the two
// sidecars alternately.
func (r *testbed) nearWrites(ctx context.Context) (list []gauge.Figure, err error) {
	var writers [2]writer
	for i, c := range []*nearCluster{r.near.on, r.near.off} {
		if writers[i].redis, err = gauge.Dial(ctx, c.sidecar.Redis); err != nil {
			return nil, err
		}
		defer writers[i].redis.Hangup()
		if writers[i].sql, err = r.Connect(ctx, c.sidecar.DSN()); err != nil {
			return nil, err
		}
	}
	count, written := int(math.Ceil(writesPerRound*r.o.Scale)), 0
	for _, kind := range []struct {
		name  string
		write func(writer, context.Context, int) error
	}{{"a row by HSET", writer.row}, {"a row by SQL", writer.rowBySQL}, {"a plain key", writer.plain}} {
		var medians [2][]float64 // in ms, by round
		for range r.o.Rounds {
			times, err := bench.Interleave(bench.Rounds{Count: count}, len(writers), func(i int) (float64, error) {
				written++
				return bench.Millis(func() error { return kind.write(writers[i], ctx, written) })
			})
			if err != nil {
				return list, failureOf(kind.name, err)
			}
			for i := range times {
				medians[i] = append(medians[i], gauge.Median(times[i]))
			}
		}
		list = append(list, judgeWrites(kind.name, medians[0], medians[1]))
	}
	return list, nil
}

// judgeWrites takes the rounds' median times in ms.
func judgeWrites(name string, on, off []float64) gauge.Figure {
	limit := gauge.Limit{Most: (lease + time.Millisecond).Seconds() * 1e3}
	return gauge.Judge(name+", p50, ms more than with near off", limit, differences(on, off),
		"%.2f and %.2f ms", gauge.Median(on), gauge.Median(off))
}
