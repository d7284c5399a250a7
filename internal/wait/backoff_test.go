package wait

import (
	"context"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsWithItsTimeOrItsContext(t *testing.T) {
	for name, c := range map[string]struct {
		pause, timeout, took time.Duration
		err                  error
	}{
		"the pause ends first":   {time.Second, time.Hour, time.Second, nil},
		"the context ends first": {time.Hour, time.Second, time.Second, context.DeadlineExceeded},
		"a negative pause":       {-time.Second, time.Hour, 0, nil},
		"both have ended":        {0, 0, 0, context.DeadlineExceeded},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
			defer cancel()
			began := time.Now()
			if err := Sleep(ctx, c.pause); err != c.err || time.Since(began) != c.took {
				t.Errorf("%s: %v after %v, want %v after %v", name, err, time.Since(began), c.err, c.took)
			}
		})
	}
}

func TestBackoffDoublesUpToItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const first, limit = time.Second, 5 * time.Second
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		began := time.Now()
		var attempts []float64
		for pause := time.Duration(0); Sleep(ctx, pause) == nil; pause = Backoff(pause, first, limit) {
			if counted := BackoffAfter(len(attempts), first, limit); counted != pause {
				t.Errorf("after %d failures: %v, want %v", len(attempts), counted, pause)
			}
			attempts = append(attempts, time.Since(began).Seconds())
		}
		if want := []float64{0, 1, 3, 7, 12, 17}; !slices.Equal(attempts, want) {
			t.Errorf("attempts at %v s, want %v", attempts, want)
		}
	})
}

func TestBackoffStaysWithinItsBounds(t *testing.T) {
	for name, c := range map[string]struct{ got, want time.Duration }{
		"a previous pause below the first": {Backoff(1, 10, 100), 10},
		"a first pause above the limit":    {Backoff(0, 10, 5), 5},
		"no overflow":                      {BackoffAfter(math.MaxInt, 3, math.MaxInt64), math.MaxInt64},
	} {
		if c.got != c.want {
			t.Errorf("%s: %v, want %v", name, c.got, c.want)
		}
	}
}
