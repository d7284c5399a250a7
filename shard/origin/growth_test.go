package origin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// Guards P6: sessions are opened one after the other, and only for who has waited longer than it takes.
func TestWhoMayHaveASession(t *testing.T) {
	const takes = 10 * time.Millisecond // is waited for
	for _, c := range []struct {
		inUse, there int
		waited       time.Duration
		want         bool
	}{
		{0, 0, 0, true},                  // the first one is opened for whoever comes first
		{1, 0, time.Hour, false},         // and is there for all
		{0, 1, 0, true}, {3, 4, 0, true}, // one is idle
		{1, 1, 0, false}, {1, 1, takes, true},
		{2, 1, time.Hour, false}, {4, 3, time.Hour, false}, // one is being opened already
		{20, 20, takes - 1, false}, {20, 20, takes, true}, {21, 20, time.Hour, false},
	} {
		if got := mayHave(c.inUse, c.there, c.waited, takes); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

// pool50 is an admission whose sessions take 50 ms to open, and a caller that needs one for so long.
func pool50(t *testing.T, capacity int) (a *admission, there *atomic.Int64, call func(need time.Duration) error) {
	a, there = admissionOf(capacity, 1000, time.Second), &atomic.Int64{}
	a.growth.sessions = func() int { return int(there.Load()) }
	var idle atomic.Int64
	return a, there, func(need time.Duration) error {
		if err := a.enter(t.Context(), request); err != nil {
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

// Guards P6: a burst of short requests is served by the sessions that there are; with long ones there come to be many, before those who wait are refused.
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

// Guards P6: a few callers that always find every session in use get more of them, though none waits for long; a rare moment's wait opens none.
func TestAPoolGrowsWhereSomebodyAlwaysWaits(t *testing.T) {
	// No multiple of it is the pool's patience. On this clock a request would else end in the very instant in which somebody is let in to open a
	// session, every time; and if he then finds that one idle, which the scheduler decides, he opens none.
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

// Guards P6: a shard that has been slow for a moment is not asked for a process for each request that came meanwhile.
func TestAMomentsDelayOpensFewSessions(t *testing.T) {
	f := newFixture(t, Config{}, usersTable, `insert into users select n, 'u' from generate_series(1, 64) n`)
	ks := users(t)
	if _, err := f.Write(t.Context(), "s1", at, upsert(t, key(t, ks, "user:1"), `{"name":"v"}`), nil); err != nil {
		t.Fatal(err)
	}
	p := f.pools["s1"]
	p.admission.mu.Lock()
	p.admission.growth.takes = plenty // however fast the machine is
	p.admission.mu.Unlock()
	var callers sync.WaitGroup
	for n := range 64 {
		op := upsert(t, key(t, ks, fmt.Sprintf("user:%d", n+1)), `{"name":"w"}`)
		callers.Go(func() {
			if _, err := f.Write(context.Background(), "s1", at, op, nil); err != nil {
				t.Error(err)
			}
		})
	}
	callers.Wait()
	if n := f.sessions(); n > 2 {
		t.Errorf("%d sessions for 64 short writes at once", n)
	}
}

// Guards P6: whoever needs a session that takes long to be opened is told in time that he is not served.
func TestASessionThatIsLongInComingIsNotWaitedFor(t *testing.T) {
	t.Parallel()
	dsn := newFixture(t, Config{}, usersTable).dsn
	f := New(patient(Config{QueueWait: 100 * time.Millisecond}), nil, nil)
	defer f.Close()
	open := make(chan struct{})
	defer close(open) // before Close
	f.GuardDoors(func(context.Context, string, int) (func(), bool) {
		<-open
		return nil, false
	})
	if err := f.Apply([]ShardConfig{{Name: "s1", DSN: dsn, MaxConnections: 4}}); err != nil {
		t.Fatal(err)
	}
	ks := users(t)
	k := key(t, ks, "user:1")
	for what, ask := range map[string]func() error{
		"a write": func() error { _, err := f.Write(t.Context(), "s1", at, upsert(t, k, `{"name":"v"}`), nil); return err },
		"a load":  func() error { _, _, err := f.Load(t.Context(), "s1", ks, []keyspace.Key{k}); return err },
	} {
		begun := time.Now()
		if err := ask(); !errors.Is(err, shard.ErrOverloaded) || time.Since(begun) > plenty/4 {
			t.Errorf("%s: %v after %v", what, err, time.Since(begun))
		}
	}
}

// Guards P4: a write that was admitted and went on late, because its sidecar stood still, is carried out or refused by what the shard says.
func TestAnAdmittedWriteMayBeLate(t *testing.T) {
	t.Parallel()
	const wait = 500 * time.Millisecond // the machine may be slow
	f := newFixture(t, Config{QueueWait: wait}, usersTable)
	k := key(t, users(t), "user:1")
	write := func(view shard.View, late time.Duration) error {
		pass, err := f.Admit(t.Context(), "s1")
		if err != nil {
			return err
		}
		time.Sleep(late)
		_, err = pass.Write(t.Context(), view, upsert(t, k, `{"name":"late"}`), nil)
		return err
	}
	eventually(t, "there is a session", func() bool { return write(at, 0) == nil })
	if err := write(at, 3*wait); err != nil {
		t.Error(err)
	}
	err := write(shard.View{Epoch: at.Epoch - 1, Phase: shard.Done}, 3*wait)
	if _, stale := errors.AsType[*shard.StaleViewError](err); !stale {
		t.Errorf("by a former view: %v", err)
	}
}

func TestWaitingForASessionEndsBeforeTwiceTheQueuesWait(t *testing.T) {
	a, came := &admission{maxWait: 100 * time.Minute}, time.Now()
	for _, c := range []struct{ deadline, want time.Duration }{
		{10 * time.Hour, 150 * time.Minute},
		{40 * time.Minute, 90 * time.Minute}, // it has waited for a statement before
	} {
		ctx, cancel := context.WithDeadline(t.Context(), came.Add(c.deadline))
		if got := a.openedBy(ctx, came).Sub(came); got != c.want {
			t.Errorf("with a deadline of %v it waits %v, want %v", c.deadline, got, c.want)
		}
		cancel()
	}
}
