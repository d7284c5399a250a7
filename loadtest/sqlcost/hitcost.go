package main

import (
	"context"
	"fmt"
	"slices"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	// hitSchema has rows of 100 bytes on the wire.
	hitSchema = `create table notes as select i as id, left(repeat(md5(i::text), 3), 81) as body
		from generate_series(1, 500) i`
	hitSelect = "select * from notes order by id limit %d"
	// hitsPerClient is how many statements each client sends in a turn.
	hitsPerClient = 300
)

// hitTurn is what a hit has cost in a turn, in microseconds.
type hitTurn struct {
	processor float64 // of the sidecar, under all clients of a crowd
	latency   float64 // the median of a client that is alone
	hits      float64 // in percent of the statements
}

// hitCost measures hits of four sizes. Beside a --baseline that seals no results, it shows what sealing adds, together
// with all else in which the builds differ.
func (r results) hitCost(ctx context.Context) (figures []gauge.Figure, _ error) {
	builds, err := r.startBuilds(ctx, tablesOf(hitSchema))
	if err != nil {
		return nil, err
	}
	crowds := make([]crowd, len(builds))
	for i, s := range builds {
		if crowds[i], err = newCrowd(ctx, r.runner, s.DSN()); err != nil {
			return nil, err
		}
	}
	for _, rows := range []int{1, 25, 250, 500} {
		sql, size := fmt.Sprintf(hitSelect, rows), fmt.Sprint(100*rows, " bytes")
		rounds := bench.Rounds{Count: shortTurns * r.o.Rounds, WarmUp: shortTurns, Rotate: true}
		got, err := bench.Interleave(rounds, len(builds),
			func(i int) (hitTurn, error) {
				return sendHits(ctx, builds[i], crowds[i], sql, r.o.Scaled(hitsPerClient))
			})
		if err != nil {
			return nil, err
		}
		hits := slices.Concat(got...).Each(func(t hitTurn) float64 { return t.hits })
		figures = append(figures,
			r.judgeHit(size+", the sidecar's processor time", got, func(t hitTurn) float64 { return t.processor }),
			r.judgeHit(size+", latency", got, func(t hitTurn) float64 { return t.latency }),
			gauge.Judge(size+", % hits", gauge.Limit{Least: 99}, hits, "of the statements"))
		run := script(r.runner, sql, "prepared")
		if err := builds[0].profileTurn(ctx, r.o.Profiles, fmt.Sprint("results-hit-", rows), run); err != nil {
			return nil, err
		}
	}
	return figures, nil
}

func (r results) judgeHit(what string, got []bench.Series[hitTurn], of func(hitTurn) float64) gauge.Figure {
	if r.o.Baseline == "" {
		return gauge.Judge(what, gauge.Limit{}, got[0].Each(of), "us; --baseline compares it with another build")
	}
	return bench.Comparison(of, "%.1f : %.1f us")(what, gauge.Limit{Most: 1.1}, got[0], got[1]).Against(r.o.Baseline)
}

// sendHits has all clients repeat a statement, and then one alone.
func sendHits(ctx context.Context, s sidecar, all crowd, sql string, times int) (t hitTurn, _ error) {
	together := func() error {
		_, err := bench.Together(len(all), func(i int) error {
			_, err := medianLatency(ctx, all[i], sql, times)
			return err
		})
		return err
	}
	grown, err := s.metricsGrowth(ctx, func() (err error) {
		if t.processor, err = bench.CPU(s.PID(), together); err == nil {
			t.latency, err = medianLatency(ctx, all[0], sql, times)
		}
		return err
	})
	t.processor /= float64(len(all) * times)
	t.hits = 100 * grown(resultHitsMetric) / float64((len(all)+1)*times)
	return t, err
}

// medianLatency returns microseconds. It discards the rows, so that the client's own work hides little.
func medianLatency(ctx context.Context, c *client, sql string, times int) (float64, error) {
	millis, err := bench.Repeat(times, func() (float64, error) {
		return bench.Millis(func() error {
			rows, _ := c.conn.Query(ctx, sql) // rows has the error
			rows.Close()
			return rows.Err()
		})
	})
	return 1e3 * gauge.Median(millis), err
}
