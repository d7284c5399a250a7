package main

import (
	"context"
	"os"
	"time"

	"ringside/internal/childproc"
	"ringside/loadtest/gauge"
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
type tallies []tally

func (list tallies) each(of func(tally) float64) []float64 {
	values := make([]float64, len(list))
	for i, t := range list {
		values[i] = of(t)
	}
	return values
}

func (list tallies) median(of func(tally) float64) float64 { return gauge.Median(list.each(of)) }

func compareRates(what string, limit gauge.Limit, a, b tallies) gauge.Figure {
	return gauge.Judge(what, limit, gauge.Ratios(a.each(tally.rate), b.each(tally.rate)),
		"%.0f : %.0f k/s", a.median(tally.rate)/1e3, b.median(tally.rate)/1e3)
}

func compareCosts(what string, limit gauge.Limit, a, b tallies) gauge.Figure {
	return gauge.Judge(what, limit, gauge.Ratios(a.each(tally.serverCost), b.each(tally.serverCost)),
		"%.2f : %.2f us", a.median(tally.serverCost), b.median(tally.serverCost))
}

// scaled is a length of time at the chosen --scale.
func (r *rig) scaled(d time.Duration) time.Duration { return time.Duration(float64(d) * r.o.Scale) }

// alternate sends the same load to the endpoints in turns, and returns their tallies in their order. Who comes first
// changes from turn to turn. Two turns each, which do not count, come first: they fill buffers and the near cache.
func (r *rig) alternate(ctx context.Context, choices []exchange, pipeline int, all ...endpoint) ([]tallies, error) {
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
	for turn := range r.o.Rounds * turnsPerRound {
		for place := range all {
			i := (turn + place) % len(all)
			err := all[i].count(&results[i][turn/turnsPerRound], func() (int, error) {
				return checkers[i].run(ctx, atRandom(choices, pipeline, r.scaled(shortTurn)))
			})
			if err != nil {
				return nil, err
			}
		}
	}
	return results, nil
}

// count adds one turn to a tally.
func (e endpoint) count(t *tally, turn func() (requests int, err error)) error {
	before, err := e.counters()
	if err != nil {
		return err
	}
	began := time.Now()
	requests, err := turn()
	if err != nil {
		return err
	}
	t.elapsed += time.Since(began)
	after, err := e.counters()
	t.requests += float64(requests)
	t.commands += after.commands - before.commands
	t.server += after.server - before.server
	t.generator += after.generator - before.generator
	return err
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
