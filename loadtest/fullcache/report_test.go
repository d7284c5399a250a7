package main

import (
	"testing"

	"ringside/internal/each"
	"ringside/loadtest/gauge"
)

// Each bound fails the run for ringside, and none does for twemproxy.
func TestBounds(t *testing.T) {
	for _, c := range []struct {
		name   string
		result result
		missed int
	}{
		{"too few keys", result{phase: filling, keys: 499_000}, 1},
		{"a small fall in the add", result{phase: "add", before: 80, lowest: 78.5, after: 83}, 0},
		{"a large fall in the add", result{phase: "add", before: 80, lowest: 77.5, after: 79}, 1},
		{"a drain to a smaller cache", result{phase: "drain", before: 86, lowest: 76, after: 80}, 0},
		{"a drain that stays above the steady state", result{phase: "drain", before: 86, lowest: 81, after: 80}, 0},
		{"a large fall in the drain", result{phase: "drain", before: 78, lowest: 74, after: 80}, 1},
		{"errors in the kill", result{phase: "kill", tally: tally{errors: 9}}, 0},
		{"an error in the return", result{phase: "return", tally: tally{errors: 1}}, 1},
		{"a wrong value in the kill", result{phase: "kill", tally: tally{wrong: 1}}, 1},
	} {
		for name, want := range map[string]int{"ringside": c.missed, "twemproxy": 0} {
			figures := report([]*trial{{name: name, o: options{Keys: 500_000}, results: []result{c.result}}})
			if got := each.Count(figures, func(f gauge.Figure) bool { return !f.OK }); got != want {
				t.Errorf("%s, %s: %d figures are missed, want %d: %v", c.name, name, got, want, figures)
			}
		}
	}
}
