package main

import (
	"fmt"
	"math"
	"slices"

	"ringside/internal/each"
	"ringside/loadtest/gauge"
)

// The bounds on the hit ratio, in percentage points.
const (
	mostLostInAdd   = 2 // below the steady state before it
	mostLostInDrain = 5 // below the steady state of the remaining servers
)

// report puts the proxies' figures of a phase next to each other, and their totals at the end.
func report(trials []*trial) (figures []gauge.Figure) {
	for i := range len(phases()) + 1 {
		for _, t := range trials {
			if i < len(t.results) {
				figures = append(figures, t.figure(t.results[i]))
			}
		}
	}
	return slices.Concat(figures, each.FlatMap(trials, (*trial).totals))
}

// figure reports one phase. Its value is how far the lowest window lay below the steady state.
func (t *trial) figure(r result) gauge.Figure {
	if r.phase == filling {
		limit := gauge.Limit{Least: float64(t.o.Keys) / 1000}
		return t.judge("full: thousands of keys", limit, float64(r.keys)/1000,
			fmt.Sprintf("hits %.1f; %s", r.after, r.outcome())).Against(t.settings)
	}
	what, steady, limit := "points below before", r.before, gauge.Limit{}
	switch r.phase {
	case "add":
		limit.Most = mostLostInAdd
	case "drain":
		what, steady, limit.Most = "points below after", r.after, mostLostInDrain
	}
	lost := math.Ceil(100*max(steady-r.lowest, 0)) / 100
	return t.judge(r.phase+": "+what, limit, lost,
		fmt.Sprintf("before %.1f, lowest %.1f, after %.1f; %s", r.before, r.lowest, r.after, r.outcome()))
}

// totals reports the wrong values and the errors of the whole trial, each with an example.
func (t *trial) totals() []gauge.Figure {
	var all, alive tally
	for _, r := range t.results {
		all.add(r.tally)
		if r.phase != "kill" {
			alive.add(r.tally)
		}
	}
	none := gauge.Limit{Exact: true}
	return []gauge.Figure{
		t.judge("wrong values", none, float64(all.wrong), fmt.Sprintf("of %d hits%s", all.hits, such(all.firstWrong))),
		t.judge("errors outside the kill", none, float64(alive.errors),
			fmt.Sprintf("of %d requests%s", alive.requests, such(alive.firstError))),
	}
}

// judge makes a figure. The limit holds for ringside alone.
func (t *trial) judge(what string, limit gauge.Limit, value float64, detail string) gauge.Figure {
	if t.name != "ringside" {
		limit = gauge.Limit{}
	}
	return gauge.Judge(t.name+", "+what, limit, []float64{value}, "%s", detail)
}

func such(example string) string {
	if example == "" {
		return ""
	}
	return ", such as: " + example
}
