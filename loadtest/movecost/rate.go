package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"ringside/loadtest/gauge"
)

// sampleEvery is how often the progress of a move is read. Its driver reports twice a second.
const sampleEvery = 100 * time.Millisecond

// sample is how many rows a move had copied when that number was first seen.
type sample struct {
	at   time.Time
	rows int64
}

// rate measures whether a move keeps the rate that it was given, from its first rows to its last, with the cut-overs
// of its parts in between.
func (r *rig) rate(ctx context.Context) ([]gauge.Figure, error) {
	var kept, took, failed []float64
	for round := range r.o.Rounds {
		to := r.nextShard()
		var samples []sample
		result, err := r.turn(ctx, r.o.PaceLoad, moveWithin, func(ctx context.Context) (err error) {
			samples, err = r.watch(ctx, func() error { return r.moves(ctx, "0-32767", to, "--rate", strconv.Itoa(r.o.Pace)) })
			return err
		})
		if err != nil {
			return nil, err
		}
		if len(samples) < 3 {
			return nil, errors.New("the move was too short to tell its rate")
		}
		// Copying ended at some time before the last report, so that one does not count.
		first, last := samples[0], samples[len(samples)-2]
		rate := float64(last.rows-first.rows) / last.at.Sub(first.at).Seconds()
		kept, failed = append(kept, rate/float64(r.o.Pace)), append(failed, float64(result.Failed))
		took = append(took, (result.Events[0].Until - result.Events[0].At).Seconds())
		fmt.Fprintf(r.Log, "  round %d: %.0f rows/s, the move took %.1f s, p99 %.1f ms\n",
			round+1, rate, took[round], float64(result.All.P99)/1e3)
	}
	return []gauge.Figure{
		gauge.Judge("rows copied a second : --rate", gauge.Limit{Least: 0.9, Most: 1.1}, kept,
			"--rate %d beside %.0f requests/s, the move took %.1f s", r.o.Pace, r.o.PaceLoad, gauge.Median(took)),
		gauge.Judge("requests that failed during a move with a rate", gauge.Limit{Exact: true}, failed,
			"of %.0f", r.o.PaceLoad*gauge.Median(took)),
	}, nil
}

// watch runs a move, and samples its progress until it has ended.
func (r *rig) watch(ctx context.Context, move func() error) (samples []sample, err error) {
	ended := make(chan error, 1)
	go func() { ended <- move() }()
	ticker := time.NewTicker(sampleEvery)
	defer ticker.Stop()
	for most := int64(0); ; {
		select {
		case err := <-ended:
			return samples, err
		case <-ticker.C:
		}
		rows, err := r.copied(ctx)
		if err != nil {
			return nil, errors.Join(err, <-ended)
		}
		if rows > most {
			most, samples = rows, append(samples, sample{time.Now(), rows})
		}
	}
}

// copied returns how many rows the move under way has copied; 0 if there is none.
func (r *rig) copied(ctx context.Context) (rows int64, err error) {
	page, err := r.cluster.Page(ctx, r.cluster.Sidecars[0], "/moves")
	if err != nil {
		return 0, err
	}
	var answer struct {
		Parts []struct {
			Move, Copied int64
			State        string
		} `json:"moves"`
	}
	if err := json.Unmarshal([]byte(page), &answer); err != nil {
		return 0, err
	}
	open := false
	for _, p := range answer.Parts {
		if p.Move == answer.Parts[0].Move { // the newest comes first
			rows, open = rows+p.Copied, open || p.State == "running"
		}
	}
	if !open {
		return 0, nil
	}
	return rows, nil
}
