package main

import (
	"context"
	"os"
	"time"

	"ringside/internal/local/childproc"
	"ringside/loadtest/internal/bench"
)

// A round of a comparison has many short turns for each server, because the speed of a machine changes within seconds.
const (
	turnsPerRound = 8
	shortTurn     = 100 * time.Millisecond
)

// endpoint is a server that a checker measures.
type endpoint struct {
	addr string
	pid  int
	// commands returns how many commands the servers behind it have run by now; nil: they are not counted.
	commands func() ([]float64, error)
}

// tally is the sum of an endpoint's turns in one round.
type tally struct {
	requests, commands         float64
	elapsed, server, generator time.Duration // the last two are processor time
}

func (t tally) rate() float64          { return t.requests / t.elapsed.Seconds() }
func (t tally) serverCost() float64    { return t.server.Seconds() * 1e6 / t.requests }    // us
func (t tally) generatorCost() float64 { return t.generator.Seconds() * 1e6 / t.requests } // us
func (t tally) commandShare() float64  { return 100 * t.commands / t.requests }            // %

// generatorShare is the part of the time in which the generator ran. Near 1, the generator limits the rate.
func (t tally) generatorShare() float64 { return t.generator.Seconds() / t.elapsed.Seconds() }

// tallies are those of one endpoint, by round.
type tallies = bench.Series[tally]

var (
	compareRates = bench.Comparison(func(t tally) float64 { return t.rate() / 1e3 }, "%.0f : %.0f k/s")
	compareCosts = bench.Comparison(tally.serverCost, "%.2f : %.2f us")
)

// scaled is a length of time at the chosen --scale.
func (r *testbed) scaled(d time.Duration) time.Duration { return time.Duration(float64(d) * r.o.Scale) }

// alternate sends the same load to the endpoints in turns, and returns their tallies in their order. Who comes first
// changes from turn to turn. Two turns each, which do not count, come first: they fill buffers and the near cache.
func (r *testbed) alternate(ctx context.Context, choices []exchange, pipeline int, all ...endpoint) ([]tallies, error) {
	checkers, results := make([]*checker, len(all)), make([]tallies, len(all))
	for i, e := range all {
		c, err := dialChecker(e.addr)
		if err != nil {
			return nil, err
		}
		defer c.close()
		if _, err := c.run(ctx, atRandom(choices, pipeline, r.scaled(2*shortTurn))); err != nil {
			return nil, err
		}
		checkers[i], results[i] = c, make(tallies, r.o.Rounds)
	}
	rounds := bench.Rounds{Count: r.o.Rounds * turnsPerRound, Rotate: true}
	turns, err := bench.Interleave(rounds, len(all), func(i int) (t tally, _ error) {
		before, after, err := bench.Around(all[i].counters, func() error {
			began := time.Now()
			requests, err := checkers[i].run(ctx, atRandom(choices, pipeline, r.scaled(shortTurn)))
			t.requests, t.elapsed = float64(requests), time.Since(began)
			return err
		})
		t.commands = after.commands - before.commands
		t.server, t.generator = after.server-before.server, after.generator-before.generator
		return t, err
	})
	for i := range turns {
		for n, t := range turns[i] {
			results[i][n/turnsPerRound].add(t)
		}
	}
	return results, err
}

func (t *tally) add(more tally) {
	t.requests, t.commands = t.requests+more.requests, t.commands+more.commands
	t.elapsed, t.server, t.generator = t.elapsed+more.elapsed, t.server+more.server, t.generator+more.generator
}

// counters returns the commands and processor times since the processes started.
func (e endpoint) counters() (t tally, err error) {
	if e.commands != nil {
		counts, err := e.commands()
		if err != nil {
			return t, err
		}
		for _, n := range counts {
			t.commands += n
		}
	}
	if t.server, err = childproc.ProcessorTime(e.pid); err != nil {
		return t, err
	}
	t.generator, err = childproc.ProcessorTime(os.Getpid())
	return t, err
}
