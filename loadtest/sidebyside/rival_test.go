package main

import "testing"

func TestCheapestGoesByTheMedian(t *testing.T) {
	for _, test := range []struct {
		costs [][]float64
		want  int
	}{
		{[][]float64{{1}}, 0},
		{[][]float64{{3}, {1}, {2}}, 1},
		{[][]float64{{1, 5, 5}, {4, 4, 4}, {3, 3, 90}}, 2}, // neither a lucky trial nor a disturbed one decides
	} {
		if got := cheapest(test.costs); got != test.want {
			t.Errorf("%v: got %d, want %d", test.costs, got, test.want)
		}
	}
}
