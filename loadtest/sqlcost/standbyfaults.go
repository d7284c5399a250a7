package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/local/realpg"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	// searchesPerWrite keeps the primary's log moving, without which a standby that replays nothing is not behind.
	searchesPerWrite = 10
	// recoveryLimit bounds the time until a healthy standby serves the searches again.
	recoveryLimit = time.Minute

	mostAddedMillis = 25
	// mostAddedLater is the target for the mean in the turn after that in which a fault has begun, in milliseconds.
	mostAddedLater = 1
)

// A standbyFault is one way in which a standby fails.
type standbyFault struct {
	name         string
	strike, heal func() error
}

func faultsOf(ctx context.Context, standby *realpg.Server) []standbyFault {
	run := func(sql string) func() error {
		return func() error {
			_, err := ask(ctx, standby.DSN(), sql)
			return err
		}
	}
	return []standbyFault{
		{"replay paused", run("select pg_wal_replay_pause()"), run("select pg_wal_replay_resume()")},
		{"SIGSTOP", standby.Pause, standby.Resume},
		{"killed", standby.Kill, func() error { return standby.Restart(ctx) }},
	}
}

// A searcher is one client that searches without a pause, so that a fault mostly strikes while the standby runs one of
// its statements.
type searcher struct {
	*client
	sidecar sidecar
	turn    time.Duration
}

// latencies has the milliseconds that each search of a turn took.
type latencies []float64

func (l latencies) mean() float64 {
	return each.Sum(l, func(ms float64) float64 { return ms }) / float64(len(l))
}

// A faultRound has three turns in a row. The fault begins in the middle of the second, and lasts through the third.
type faultRound struct{ healthy, struck, later latencies }

// standbyFaults measures what a standby that has failed adds to the time of a search.
func (r results) standbyFaults(ctx context.Context) (figures []gauge.Figure, _ error) {
	d := r.dropIn(tablesOf(searches().schema))
	d.standby = true
	ours, err := d.start(ctx, r.runner)
	if err != nil {
		return nil, err
	}
	c, err := newClient(ctx, r.runner, ours.DSN(), 0)
	if err != nil {
		return nil, err
	}
	s := searcher{c, ours, time.Duration(turnSeconds * r.o.Scale * float64(time.Second))}
	for _, fault := range faultsOf(ctx, ours.cluster.Shards[0].Replica) {
		rounds, err := bench.Repeat(r.o.Rounds, func() (faultRound, error) { return s.round(ctx, fault) })
		if err != nil {
			return nil, fmt.Errorf("%s: %w", fault.name, err)
		}
		figures = append(figures,
			judgeAdded(fault.name+": ms added to the slowest search", mostAddedMillis, rounds,
				func(r faultRound) float64 { return slices.Max(slices.Concat(r.struck, r.later)) },
				func(r faultRound) float64 { return slices.Max(r.healthy) }),
			judgeAdded(fault.name+": ms added to the mean, a turn later", mostAddedLater, rounds,
				func(r faultRound) float64 { return r.later.mean() },
				func(r faultRound) float64 { return r.healthy.mean() }))
	}
	return figures, nil
}

// judgeAdded judges the difference between a time with the fault and the same without it. A search can be quicker on
// the primary, which counts as nothing added.
func judgeAdded(what string, most float64, rounds bench.Series[faultRound],
	faulty, healthy func(faultRound) float64,
) gauge.Figure {
	added := rounds.Each(func(r faultRound) float64 { return max(0, faulty(r)-healthy(r)) })
	return gauge.Judge(what, gauge.Limit{Most: most}, added, "%.1f ms, and %.1f with a healthy standby",
		rounds.Median(faulty), rounds.Median(healthy))
}

// round fails if the client gets an error.
func (s searcher) round(ctx context.Context, fault standbyFault) (r faultRound, _ error) {
	if err := s.awaitStandby(ctx); err != nil {
		return r, err
	}
	r.healthy = s.searchFor(ctx, s.turn)
	struck := make(chan error)
	time.AfterFunc(s.turn/2, func() { struck <- fault.strike() })
	r.struck = s.searchFor(ctx, s.turn)
	if err := <-struck; err != nil {
		return r, err
	}
	r.later = s.searchFor(ctx, s.turn)
	return r, errors.Join(s.err, fault.heal())
}

// awaitStandby searches until the standby serves nearly all of it. Otherwise a fault would have nothing to hold up.
func (s searcher) awaitStandby(ctx context.Context) error {
	for begun := time.Now(); time.Since(begun) < recoveryLimit; {
		var sent int
		grown, err := s.sidecar.metricsGrowth(ctx, func() error {
			sent = len(s.searchFor(ctx, s.turn/4))
			return s.err
		})
		if err != nil || grown(replicaReads("served")) >= 0.9*float64(sent) {
			return err
		}
	}
	return fmt.Errorf("for %v, the standby has not served nine in ten searches", recoveryLimit)
}

// searchFor sends searches for so long, and at least one. The client keeps an error.
func (s searcher) searchFor(ctx context.Context, length time.Duration) (took latencies) {
	for end := time.Now().Add(length); ; {
		if len(took)%searchesPerWrite == 0 {
			s.ask(ctx, "insert into visits values (default, $1)", s.draw(articleCount))
		}
		begun := time.Now()
		search(ctx, s.client)
		took = append(took, time.Since(begun).Seconds()*1e3)
		if s.err != nil || time.Now().After(end) {
			return took
		}
	}
}
