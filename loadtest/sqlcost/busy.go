package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/internal/each"
	"ringside/internal/local/localcluster"
	"ringside/internal/local/realpg"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	busyCaches   = 4
	busySidecars = 2
	// busyWarmTurns leave ringside the time to key or pause the tables that are written.
	busyWarmTurns = 30
	// warmShare is the part of its later hit rate at which a cache counts as warm.
	warmShare = 0.95
	// checkedRequests is how many are compared with the database after a load.
	checkedRequests = 1000
)

// busyRun compares a mix through a dropIn with the same on PostgreSQL alone.
type busyRun struct {
	results
	mix          mix
	first        sidecar
	ours, direct busySide
}

// busySide is a crowd and its database.
type busySide struct {
	crowd  crowd
	meters serverMeters // of the primary, and then of its standby if it has one
}

// busyTurn is the result of one turn of a side.
type busyTurn struct {
	hits        float64    // in percent of the reads; only for our side
	cost        serverTime // of the primary, for each statement
	standbyCost serverTime // the same of its standby
	grown       func(metric string) float64
	ended       time.Time
}

func (r results) busy(m mix) func(context.Context) ([]gauge.Figure, error) {
	return func(ctx context.Context) ([]gauge.Figure, error) {
		b := &busyRun{results: r, mix: m}
		if err := b.start(ctx); err != nil {
			return nil, err
		}
		figures, err := b.measure(ctx)
		if err != nil {
			return nil, err
		}
		return figures, errors.Join(b.logCauses(ctx), b.checkAnswers(ctx))
	}
}

func (b *busyRun) start(ctx context.Context) error {
	tables := tablesOf(b.mix.schema)
	alone, dsn, err := b.startDirect(ctx, tables)
	if err != nil {
		return err
	}
	if b.direct, err = b.connect(ctx, []string{dsn}, alone); err != nil {
		return err
	}
	d := b.dropIn(tables)
	d.caches, d.sidecars = busyCaches, busySidecars
	d.standby = b.mix.standby
	if b.first, err = d.start(ctx, b.runner); err != nil {
		return err
	}
	c := b.first.cluster
	servers := []*realpg.Server{c.Shards[0].Server}
	if d.standby {
		servers = append(servers, c.Shards[0].Replica)
	}
	b.ours, err = b.connect(ctx, each.Map(c.Sidecars, (*localcluster.Sidecar).DSN), servers...)
	return err
}

func (b *busyRun) connect(ctx context.Context, dsns []string, servers ...*realpg.Server) (s busySide, err error) {
	if s.crowd, err = newCrowd(ctx, b.runner, dsns...); err == nil {
		s.meters, err = newServerMeters(ctx, b.runner, servers...)
	}
	return s, err
}

func (b *busyRun) measure(ctx context.Context) ([]gauge.Figure, error) {
	sides, begun := []busySide{b.ours, b.direct}, time.Now()
	// PostgreSQL alone gets the warming too, so that its tables grow alike.
	warming := make([]bench.Series[busyTurn], len(sides))
	_, err := bench.Together(len(sides), func(i int) (err error) {
		warming[i], err = bench.Repeat(b.mix.warmTurns, func() (busyTurn, error) {
			return b.turn(ctx, sides[i], turnSeconds)
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	got, err := bench.Interleave(bench.Rounds{Count: b.o.Rounds, Rotate: true}, len(sides),
		func(i int) (busyTurn, error) { return b.turn(ctx, sides[i], 2*turnSeconds) })
	if err != nil {
		return nil, err
	}
	hitsOf := func(t busyTurn) float64 { return t.hits }
	costOf := func(t busyTurn) serverTime { return t.cost }
	fmt.Fprintf(b.runner.Log, "%% hits while warming: %.0f\n", warming[0].Each(hitsOf))
	warmHits := warmShare * got[0].Median(hitsOf)
	warm, _ := each.Find(append(warming[0], got[0]...), func(t busyTurn) bool { return t.hits >= warmHits })
	ours, direct := each.Map(got[0], costOf), each.Map(got[1], costOf)
	figures := []gauge.Figure{
		gauge.Judge("% hits", gauge.Limit{Least: b.mix.leastHits}, got[0].Each(hitsOf), "of all SELECTs"),
		compareSessions("the sessions' processor time", gauge.Limit{Most: b.mix.mostOfDirect}, ours, direct).
			Against(directPeer),
		compareWhole("the whole server's", gauge.Limit{Most: b.mix.mostOfWhole}, ours, direct).Against(directPeer),
	}
	if b.mix.standby {
		more, err := b.standbyFigures(ctx, got[0], direct)
		return append(figures, more...), err
	}
	return append(figures, gauge.Judge("seconds of warming", gauge.Limit{}, []float64{warm.ended.Sub(begun).Seconds()},
		"until %.0f %% hit, at %d requests a second", warmHits, b.mix.rate)), nil
}

func (b *busyRun) turn(ctx context.Context, s busySide, seconds float64) (t busyTurn, err error) {
	reads, statements := s.crowd.reads(), s.crowd.statements()
	var costs []serverTime
	t.grown, err = b.first.metricsGrowth(ctx, func() (err error) {
		costs, err = s.meters.during(ctx, func() error { return s.crowd.send(ctx, b.mix, seconds*b.o.Scale) })
		return err
	})
	if err != nil {
		return t, err
	}
	statements = s.crowd.statements() - statements
	t.hits = 100 * t.grown(resultHitsMetric) / float64(s.crowd.reads()-reads)
	t.cost = costs[0].per(statements)
	if len(costs) > 1 {
		t.standbyCost = costs[1].per(statements)
	}
	t.ended = time.Now()
	return t, nil
}

// logCauses shows, with --verbose, which columns ringside has chosen and which statements miss.
func (b *busyRun) logCauses(ctx context.Context) error {
	for _, args := range [][]string{{"table", "list"}, {"statements"}} {
		out, err := b.first.cluster.Command(ctx, args...)
		if err != nil {
			return err
		}
		fmt.Fprint(b.runner.Log, out)
	}
	return nil
}

// checkAnswers sends the same reads to a sidecar and to its database, because a stale hit is no gain.
func (b *busyRun) checkAnswers(ctx context.Context) error {
	reads := each.Filter(b.mix.requests, func(r request) bool { return !r.writes })
	var sums []uint64
	for _, dsn := range []string{b.first.DSN(), b.first.cluster.Catalog()} {
		c, err := newClient(ctx, b.runner, dsn, cellClients)
		if err != nil {
			return err
		}
		if err := c.repeat(checkedRequests, func() { sendOne(ctx, c, reads) }); err != nil {
			return err
		}
		sums = append(sums, c.answers.Sum64())
	}
	if sums[0] != sums[1] {
		return errors.New("after the load, the answers through ringside differ from those of its database")
	}
	return nil
}
