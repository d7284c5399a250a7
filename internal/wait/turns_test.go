package wait

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestEachRankWaitsLongerUpToTheLimit(t *testing.T) {
	ranks := []int{0, 1, 2, 3, 10000}
	for _, test := range []struct {
		turns Turns
		want  []time.Duration
	}{
		{Turns{}, []time.Duration{0, 0, 0, 0, 0}},
		{Turns{Step: 3}, []time.Duration{0, 3, 6, 9, 30000}},
		{Turns{Step: 3, Limit: 7}, []time.Duration{0, 3, 6, 7, 7}},
		{Turns{First: 5, Step: 5, Limit: 30}, []time.Duration{5, 10, 15, 20, 30}},
		{Turns{First: 1, Factor: 4, Limit: 30}, []time.Duration{1, 4, 16, 30, 30}},
		{Turns{First: 90, Factor: 3, Limit: 60}, []time.Duration{60, 60, 60, 60, 60}},
	} {
		for i, rank := range ranks {
			want := test.want[i]
			if got := test.turns.Delay(rank); got != want {
				t.Errorf("%+v: rank %d waits %v, want %v", test.turns, rank, got, want)
			}
			if test.turns.Reached(rank, want-1) || !test.turns.Reached(rank, want) {
				t.Errorf("%+v: the turn of rank %d does not begin after %v", test.turns, rank, want)
			}
		}
		if test.turns.Reached(-1, time.Hour) {
			t.Errorf("%+v: a sidecar without a rank has a turn", test.turns)
		}
	}
}

func TestEachDeadSidecarDelaysTheWorkByOneStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for dead := range 4 {
			start := time.Now()
			var done atomic.Bool
			var sidecars sync.WaitGroup
			for rank := dead; rank < 5; rank++ {
				sidecars.Go(func() {
					Turns{Step: time.Second}.Wait(t.Context(), rank)
					if done.Swap(true) {
						return
					}
					if took := time.Since(start); rank != dead || took != time.Duration(dead)*time.Second {
						t.Errorf("with %d dead, rank %d acts after %v", dead, rank, took)
					}
				})
			}
			sidecars.Wait()
		}
	})
}

func TestTheWaitForATurnEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		Turns{Step: time.Hour}.Wait(ctx, 1)
		if took := time.Since(start); took != time.Second {
			t.Errorf("it took %v", took)
		}
	})
}
