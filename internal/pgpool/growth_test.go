package pgpool

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringside/shard"
)

// Guards P6: sessions are opened one at a time, and only for a caller that has waited for the growth delay.
func TestMayHaveSession(t *testing.T) {
	const takes = 10 * time.Millisecond // the growth delay
	for _, c := range []struct {
		inUse, there int
		waited       time.Duration
		want         bool
	}{
		{0, 0, 0, true},                  // the first one is opened for the first caller
		{1, 0, time.Hour, false},         // and is there for all
		{0, 1, 0, true}, {3, 4, 0, true}, // one is idle
		{1, 1, 0, false}, {1, 1, takes, true},
		{2, 1, time.Hour, false}, {4, 3, time.Hour, false}, // one is being opened already
		{20, 20, takes - 1, false}, {20, 20, takes, true}, {21, 20, time.Hour, false},
	} {
		if got := mayHaveSession(c.inUse, c.there, c.waited, takes); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

// pool50 is an admission whose sessions take 50 ms to open, and a caller that needs one for so long.
func pool50(t *testing.T, capacity int) (a *admission, there *atomic.Int64, call func(need time.Duration) error) {
	a, there = admissionOf(capacity, 1000, time.Second), &atomic.Int64{}
	a.growth.usable = func() int { return int(there.Load()) }
	var idle atomic.Int64
	return a, there, func(need time.Duration) error {
		if err := a.enter(t.Context(), Request); err != nil {
			return err
		}
		if idle.Add(-1) < 0 {
			idle.Add(1)
			time.Sleep(50 * time.Millisecond)
			there.Add(1)
			a.opened(50 * time.Millisecond)
		}
		time.Sleep(need)
		idle.Add(1)
		a.leave()
		return nil
	}
}

// Guards P6: the open sessions serve a burst of short requests. For long ones the pool grows before waiters are shed.
func TestAPoolGrowsByWhatIsWorthIt(t *testing.T) {
	for _, c := range []struct {
		need        time.Duration
		least, most int64
	}{{time.Millisecond, 1, 3}, {time.Minute, 10, 20}} {
		synctest.Test(t, func(t *testing.T) {
			_, there, call := pool50(t, 20)
			if err := call(0); err != nil {
				t.Fatal(err)
			}
			var callers sync.WaitGroup
			for range 60 {
				callers.Go(func() {
					if err := call(c.need); err != nil && !(errors.Is(err, shard.ErrOverloaded) && c.need > time.Second) {
						t.Error(err)
					}
				})
			}
			callers.Wait()
			if n := there.Load(); n < c.least || n > c.most {
				t.Errorf("requests of %v: %d sessions, want %d to %d", c.need, n, c.least, c.most)
			}
		})
	}
}

// Guards P6: a few callers that always find every session in use get more of them, though none waits for long. A rare
// short wait opens none.
func TestAPoolGrowsWhenARequestAlwaysWaits(t *testing.T) {
	// The growth delay is no multiple of it. Otherwise, on this clock, a request would always end in the instant in
	// which a waiter is admitted to open a session, and the scheduler would decide whether that waiter opens one.
	const need = 10*time.Millisecond + 7*time.Microsecond
	for _, c := range []struct {
		callers     int
		think       time.Duration // between two requests
		least, most int64
	}{{4, 0, 4, 4}, {1, 0, 1, 1}, {2, 500 * time.Millisecond, 1, 1}} {
		synctest.Test(t, func(t *testing.T) {
			_, there, call := pool50(t, 20)
			if err := call(0); err != nil {
				t.Fatal(err)
			}
			var callers sync.WaitGroup
			for range c.callers {
				callers.Go(func() {
					for begun := time.Now(); time.Since(begun) < 3*time.Second; time.Sleep(c.think) {
						if err := call(need); err != nil {
							t.Error(err)
						}
					}
				})
			}
			callers.Wait()
			if n := there.Load(); n < c.least || n > c.most {
				t.Errorf("%d callers: %d sessions, want %d to %d", c.callers, n, c.least, c.most)
			}
		})
	}
}

func TestWaitingForASessionEndsBeforeTwiceTheQueuesWait(t *testing.T) {
	a, came := &admission{maxWait: 100 * time.Minute}, time.Now()
	for _, c := range []struct{ deadline, want time.Duration }{
		{10 * time.Hour, 150 * time.Minute},
		{40 * time.Minute, 90 * time.Minute}, // it has waited for a statement before
	} {
		ctx, cancel := context.WithDeadline(t.Context(), came.Add(c.deadline))
		if got := a.openDeadline(ctx, came).Sub(came); got != c.want {
			t.Errorf("with a deadline of %v it waits %v, want %v", c.deadline, got, c.want)
		}
		cancel()
	}
}

// Guards P6: a server that has been slow for a moment is not asked for a process for each request that came meanwhile.
func TestAMomentsDelayOpensFewSessions(t *testing.T) {
	db := newDatabase(t)
	db.exec(`create table visits (n int)`)
	p := newPool(t, db.dsn, Config{})
	write := func() {
		s, err := p.Acquire(t.Context(), Request)
		if err != nil {
			t.Error(err)
			return
		}
		defer s.Release()
		if _, err := s.Conn().Exec(t.Context(), `insert into visits values (1)`); err != nil {
			t.Error(err)
		}
	}
	write()
	p.admission.mu.Lock()
	p.admission.growth.openTime = plenty // however fast the machine is
	p.admission.mu.Unlock()
	var callers sync.WaitGroup
	for range 64 {
		callers.Go(write)
	}
	callers.Wait()
	if n := db.sessions(); n > 2 {
		t.Errorf("%d sessions for 64 short writes at once", n)
	}
}
