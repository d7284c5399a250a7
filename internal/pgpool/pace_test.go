package pgpool

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ringside/shard"
)

// Guards P6: at five times the capacity, the queue serves all that it can and sheds the rest on arrival, once it is
// clear that they would wait in vain. Shedding ends with the load.
func TestAQueueThatDoesNotKeepUpRefusesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const service, lasting, warmUp = 100 * time.Millisecond, 20 * time.Second, 2 * time.Second
		a := admissionOf(1, 1000, 500*time.Millisecond)
		var mu sync.Mutex
		var served, atOnce, late int
		var callers sync.WaitGroup
		begun := time.Now()
		for time.Since(begun) < lasting {
			came := time.Now()
			if came.Sub(begun) >= warmUp && a.shedIfFull() != nil {
				mu.Lock()
				atOnce++
				mu.Unlock()
				time.Sleep(service / 5)
				continue
			}
			callers.Go(func() {
				err := a.enter(context.Background(), Request)
				waited := time.Since(came)
				if err == nil {
					time.Sleep(service)
					a.leave()
				}
				mu.Lock()
				defer mu.Unlock()
				switch {
				case came.Sub(begun) < warmUp:
				case err == nil:
					served++
				case !errors.Is(err, shard.ErrOverloaded):
					t.Error(err)
				case waited == 0:
					atOnce++
				default:
					late++
				}
			})
			time.Sleep(service / 5)
		}
		callers.Wait()
		if could := int((lasting - warmUp) / service); served < could*95/100 {
			t.Errorf("%d were served of %d that could be", served, could)
		}
		if late > atOnce/10 {
			t.Errorf("%d were refused at once, %d after they had waited", atOnce, late)
		}
		time.Sleep(overloadWaits * 500 * time.Millisecond)
		if err := a.shedIfFull(); err != nil {
			t.Errorf("after the load: %v", err)
		}
		if s := a.stats(time.Now()); s.Waiting != 0 || s.InUse != 0 || s.ShedFull+s.ShedLate == 0 || s.LastShed.IsZero() {
			t.Errorf("%+v", s)
		}
	})
}

// No request is shed by prediction before one has timed out: the first sessions take long to open, and then the queue
// moves fast.
func TestAQueueThatOnlyGrowsIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := admissionOf(1, 1000, 10*time.Second)
		var callers sync.WaitGroup
		for i := range 200 {
			callers.Go(func() {
				if err := a.enter(context.Background(), Request); err != nil {
					t.Errorf("request %d: %v", i, err)
					return
				}
				took := time.Millisecond
				if i < 3 {
					took = 2 * time.Second
				}
				time.Sleep(took)
				a.leave()
			})
			synctest.Wait()
			if err := a.shedIfFull(); err != nil {
				t.Errorf("request %d: %v", i, err)
			}
		}
		callers.Wait()
	})
}

func TestQueueBound(t *testing.T) {
	const most = 1000
	for _, c := range []struct {
		every    time.Duration
		capacity int
		want     int
	}{
		{0, 4, most},                // not known
		{time.Microsecond, 4, most}, // faster than the queue is long
		{10 * time.Millisecond, 4, 50},
		{200 * time.Millisecond, 1, 3}, // a waiter for each session
		{200 * time.Millisecond, 8, 10},
		{time.Second, 0, 2},
	} {
		if got := queueBound(c.every, 500*time.Millisecond, c.capacity, most); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
