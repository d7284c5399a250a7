package main

import (
	"testing"

	"ringside/loadtest/internal/bench"
)

func TestCheapestGoesByTheMedian(t *testing.T) {
	for _, test := range []struct {
		costs []bench.Series[float64]
		want  int
	}{
		{[]bench.Series[float64]{{1}}, 0},
		{[]bench.Series[float64]{{3}, {1}, {2}}, 1},
		// neither a lucky trial nor a disturbed one decides
		{[]bench.Series[float64]{{1, 5, 5}, {4, 4, 4}, {3, 3, 90}}, 2},
	} {
		if got := cheapest(test.costs); got != test.want {
			t.Errorf("%v: got %d, want %d", test.costs, got, test.want)
		}
	}
}
