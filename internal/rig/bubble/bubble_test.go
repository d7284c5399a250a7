package bubble

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// With synctest.Test in place of Test, this crashes the race detector.
func TestGoroutinesRunDueTimersAtOnce(t *testing.T) {
	const goroutines, rounds, timers = 8, 20, 1000
	before := runtime.GOMAXPROCS(0)
	Test(t, func(t *testing.T) {
		began := time.Now()
		var group sync.WaitGroup
		for range goroutines {
			group.Go(func() {
				for range rounds {
					time.Sleep(time.Hour)
					for range timers {
						<-time.After(0)
					}
				}
			})
		}
		group.Wait()
		if elapsed := time.Since(began); elapsed != rounds*time.Hour {
			t.Errorf("%v have passed, want %d hours", elapsed, rounds)
		}
	})
	if after := runtime.GOMAXPROCS(0); after != before {
		t.Errorf("GOMAXPROCS is %d after the bubble, and was %d before", after, before)
	}
}
