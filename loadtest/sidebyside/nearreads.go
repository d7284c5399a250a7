package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

// readTargets are those of one pipeline depth.
type readTargets struct {
	pipeline         int
	redis, twemproxy gauge.Limit
}

// nearReads compares GET of hot rows with GET of the same keys and values from a bare redis-server, through twemproxy,
// and through a sidecar that has nothing near.
func (r *testbed) nearReads(ctx context.Context) (list []gauge.Figure, err error) {
	gets, sets, err := r.near.rows(ctx, userKey)
	if err != nil {
		return nil, err
	}
	server, err := r.StartRedis(ctx)
	if err != nil {
		return nil, err
	}
	bare := endpoint{addr: server.Addr(), pid: server.PID()}
	if err := sendAll(ctx, bare.addr, sets); err != nil {
		return nil, err
	}
	for _, t := range []readTargets{
		{1, gauge.Limit{Least: 0.95}, gauge.Limit{Least: 1.6}},
		{16, gauge.Limit{Least: 1.2}, gauge.Limit{}},
	} {
		rival, err := r.bestTwemproxy(ctx, smallValueMbufs, func(p *proxy) (float64, error) {
			if err := sendAll(ctx, p.addr, sets); err != nil {
				return 0, err
			}
			requests, err := runOnce(ctx, p.addr, atRandom(gets, t.pipeline, r.scaled(2*shortTurn)))
			return 1 / float64(requests), err
		})
		if err != nil {
			return list, err
		}
		if err := errors.Join(sendAll(ctx, rival.addr, sets), r.near.on.warm(ctx, gets)); err != nil {
			return list, err
		}
		got, err := r.alternate(ctx, gets, t.pipeline,
			r.near.on.endpoint(), bare, endpoint{addr: rival.addr, pid: rival.proc.PID()}, r.near.off.endpoint())
		if err := errors.Join(err, rival.stop()); err != nil {
			return list, err
		}
		list = append(list, t.judge(got[0], got[1], got[2], got[3], rival.settings)...)
	}
	return list, nil
}

func (t readTargets) judge(near, bare, twemproxy, off tallies, settings string) []gauge.Figure {
	name := func(what string) string { return fmt.Sprintf("P=%d, %s", t.pipeline, what) }
	busy := tally.generatorShare
	return []gauge.Figure{
		compareRates(name("throughput : bare Redis"), t.redis, near, bare),
		compareRates(name("throughput : twemproxy"), t.twemproxy, near, twemproxy).Against(name(settings)),
		compareRates(name("throughput : near off"), gauge.Limit{}, near, off),
		compareCosts(name("processor time : bare Redis"), gauge.Limit{}, near, bare),
		gauge.Judge(name("cache servers' commands, % of reads"), gauge.Limit{Most: 3}, near.Each(tally.commandShare),
			"near off: %.0f%%", off.Median(tally.commandShare)),
		gauge.Judge(name("share of the time that the generator is busy"), gauge.Limit{}, near.Each(busy),
			"%.2f us a read; with bare Redis %.2f, %.2f us",
			near.Median(tally.generatorCost), bare.Median(busy), bare.Median(tally.generatorCost)),
	}
}

// nearHotKey counts the commands of the busiest cache server while all clients read one row.
func (r *testbed) nearHotKey(ctx context.Context) ([]gauge.Figure, error) {
	gets, _, err := r.near.rows(ctx, userKey)
	if err != nil {
		return nil, err
	}
	if err := r.near.on.warm(ctx, gets[:1]); err != nil {
		return nil, err
	}
	c, err := dialChecker(r.near.on.sidecar.Redis)
	if err != nil {
		return nil, err
	}
	defer c.close()
	var commands, reads []float64
	for range r.o.Rounds {
		var seconds float64
		before, after, err := bench.Around(r.near.on.commands, func() error {
			began := time.Now()
			requests, err := c.run(ctx, atRandom(gets[:1], 1, r.scaled(time.Second)))
			seconds = time.Since(began).Seconds()
			reads = append(reads, float64(requests)/seconds)
			return err
		})
		if err != nil {
			return nil, err
		}
		commands = append(commands, largestIncrease(before, after)/seconds/float64(eventLoops()))
	}
	return []gauge.Figure{
		gauge.Judge("its server's commands per second and event loop", gauge.Limit{Most: 500}, commands,
			"%.0f k reads/s; loops: %d", gauge.Median(reads)/1e3, eventLoops()),
	}, nil
}

func largestIncrease(before, after []float64) float64 { return slices.Max(differences(after, before)) }

// differences returns a[i] - b[i].
func differences(a, b []float64) []float64 {
	out := make([]float64, len(a))
	for i := range out {
		out[i] = a[i] - b[i]
	}
	return out
}
