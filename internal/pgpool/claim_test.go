package pgpool

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestClientSlots(t *testing.T) {
	for _, c := range []struct {
		budget, sidecars int
		pooled           bool
		want             int
	}{
		{1, 1, false, 0}, {2, 1, false, 0}, {3, 1, false, 1}, {3, 100, false, 1}, {4, 2, false, 1}, {8, 1, false, 5},
		{10, 12, false, 4}, {20, 1, false, 15}, {20, 3, false, 13}, {20, 10, false, 9}, {20, 1000, false, 9},
		{64, 30, false, 30}, {100, 3, false, 71}, {10, 12, true, 9}, {20, 1000, true, 19},
	} {
		if got := ClientSlots(c.budget, c.sidecars, c.pooled); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestLevelsAreFewAndNeverTooLow(t *testing.T) {
	const slots = 10_000
	if n := len(levels(slots)); n > 150 {
		t.Errorf("%d levels", n)
	}
	for sessions := range slots {
		if got, _ := levelOf(sessions, slots); int(got) < sessions || int(got) > sessions+sessions/16 {
			t.Fatalf("%d sessions have level %d", sessions, got)
		}
	}
}

var epoch = time.Unix(1e9, 0)

// holding returns a claim whose usage has not changed for age, at epoch.
func holding(held, pinned, wanted int, age time.Duration) *claim {
	c := &claim{}
	c.update(Usage{Held: held, Pinned: pinned, Wanted: wanted}, epoch.Add(-age))
	return c
}

func TestSurplus(t *testing.T) {
	d := division{slots: 12, sidecars: 3}
	for name, c := range map[string]struct {
		claim        *claim
		waiter, want int
	}{
		"no session":                     {holding(0, 0, 1, longTurn), 0, 0},
		"the only one, in its turn":      {holding(1, 0, 2, shortTurn/2), 0, 0},
		"the only one, after its turn":   {holding(1, 0, 2, shortTurn), 0, 1},
		"a spare one needs no turn":      {holding(1, 0, 0, 0), 0, 1},
		"spare ones, for any waiter":     {holding(3, 0, 1, 0), 8, 2},
		"equal numbers":                  {holding(4, 0, 8, longTurn), 4, 0},
		"the odd slot stays":             {holding(5, 0, 8, shortTurn), 4, 0},
		"but not for ever":               {holding(5, 0, 8, longTurn), 4, 1},
		"half of the difference":         {holding(9, 0, 18, 0), 3, 3},
		"the waiter at most doubles":     {holding(11, 0, 18, 0), 1, 1},
		"a pinned one, when it is freed": {holding(1, 1, 1, longTurn), 0, 1},
		"one beside LISTEN has its turn": {holding(2, 1, 3, shortTurn/2), 0, 0},
		"many pinned ones count":         {holding(7, 6, 8, 0), 0, 1},
	} {
		if got := c.claim.surplus(c.waiter, d, epoch); got != c.want {
			t.Errorf("%s: gives up %d sessions, want %d", name, got, c.want)
		}
	}
}

func TestASidecarWithSessionsAsksEverMoreRarely(t *testing.T) {
	d, now := division{slots: 19, sidecars: 10}, epoch
	c := holding(1, 0, 2, 0)
	var pauses []time.Duration
	for len(pauses) < 7 {
		if a := c.begin(d, now); a.wait != (len(pauses) > 0) || a.level != 1 {
			t.Fatalf("attempt %d is %+v", len(pauses), a)
		}
		c.refused(d, now, 0.5)
		if c.mayOpen(d, now) || !c.denied(d) {
			t.Fatal("it may try again at once")
		}
		pauses, now = append(pauses, c.retryAt.Sub(now)), c.retryAt
	}
	const s = time.Second
	if want := []time.Duration{handOverTime, s, 2 * s, 4 * s, 8 * s, 15 * s, 15 * s}; !slices.Equal(pauses, want) {
		t.Errorf("the pauses are %v, want %v", pauses, want)
	}
	now = now.Add(-time.Second)
	if c.observe(demand{free: true}, d, now); !c.mayOpen(d, now) || c.begin(d, now).wait {
		t.Error("a free slot does not bring one attempt without a wait")
	}
	c.refused(d, now, 0.5)
	if c.update(Usage{Held: 1, Pinned: 1, Wanted: 2}, now); !c.mayOpen(d, now) || !c.begin(d, now).wait {
		t.Error("its clients have no session to share, and it does not wait for one")
	}
}

func TestASidecarWithItsFairNumberLeavesTheConnectPermitToOthers(t *testing.T) {
	d := division{slots: 9, sidecars: 10}
	for name, fail := range map[string]func(*claim, division, time.Time, float64){
		"no slot": (*claim).refused, "no permit": (*claim).failed,
	} {
		c := holding(1, 0, 2, 0)
		c.granted(true, epoch)
		if !c.begin(d, epoch).wait {
			t.Fatalf("%s: it does not wait even once", name)
		}
		fail(c, d, epoch, 0.5)

		now := epoch.Add(time.Second)
		if c.update(Usage{Wanted: 2}, now); !c.mayOpen(d, now) || !c.begin(d, now).wait {
			t.Errorf("%s: it has lost its session, and does not wait for another", name)
		}
		c.granted(true, now)
		if c.update(Usage{Held: 1, Wanted: 2}, now); c.mayOpen(d, now) {
			t.Errorf("%s: its turn has ended the pause", name)
		}
		if now = epoch.Add(d.longestPause()); !c.mayOpen(d, now) || !c.begin(d, now).wait {
			t.Errorf("%s: it does not wait after the pause", name)
		}
	}
}

func TestFewerSessionsStayTheMoreSidecarsTakeTurns(t *testing.T) {
	for _, c := range []struct{ slots, sidecars, want int }{
		{38, 39, 37}, {38, 40, 36}, {38, 76, 19}, {38, 1000, 1}, {5, 12, 2}, {1, 2, 0}, {9, 9, 8},
	} {
		if got := keptSlots(c.slots, c.sidecars); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

// simulated is a sidecar whose clients always want more, and release each session at once.
type simulated struct {
	claim
	waitsUntil time.Time
	sessions   time.Duration // the sum of the times for which it has held each
}

// simulate lets sidecars compete, and returns them with the number of connections and the longest time without any
// session. The first one begins with all slots.
func simulate(d division, total time.Duration) (all []*simulated, opened int, longestWait time.Duration) {
	const step, probeSteps = 10 * time.Millisecond, 43
	for range d.sidecars {
		all = append(all, &simulated{})
	}
	all[0].update(Usage{Held: d.slots}, epoch)
	free, random := 0, rand.New(rand.NewPCG(1, 2))
	for n := range int(total / step) {
		now := epoch.Add(time.Duration(n) * step)
		found := demand{level: d.slots, free: free > 0}
		for _, s := range all {
			if s.attempt != nil {
				found.unmet, found.level = free == 0, min(found.level, s.attempt.level)
			}
		}
		for _, i := range random.Perm(len(all)) { // the server serves its waiters in no order
			s, held := all[i], all[i].Held
			if (n+i*probeSteps/len(all))%probeSteps == 0 {
				s.observe(found, d, now)
			}
			if s.sheds(now) {
				free, held = free+held-s.keep, s.keep
			}
			if s.attempt == nil && !s.sheds(now) && s.mayOpen(d, now) {
				if opened, s.waitsUntil = opened+1, now; s.begin(d, now).wait {
					s.waitsUntil = now.Add(slotWait)
				}
			}
			switch {
			case s.attempt == nil:
			case free > 0 && s.attempt.level <= found.level:
				free, held = free-1, held+1
				s.granted(s.attempt.wait, now)
			case s.attempt.level > found.level || !now.Before(s.waitsUntil):
				s.refused(d, now, random.Float64())
			}
			s.update(Usage{Held: held, Wanted: 2*held + 1}, now)
			if s.sessions += time.Duration(held) * step; held == 0 && s.changed.After(epoch) {
				longestWait = max(longestWait, now.Sub(s.changed))
			}
		}
	}
	return all, opened, longestWait
}

func TestBusySidecarsGetEqualParts(t *testing.T) {
	const total, defaultQueryWait = 10 * time.Minute, 3 * time.Second
	for _, d := range []division{{45, 2}, {45, 10}, {14, 10}, {9, 10}, {5, 10}, {1, 2}} {
		all, opened, longestWait := simulate(d, total)
		fair := total * time.Duration(d.slots) / time.Duration(d.sidecars)
		for i, s := range all {
			if s.sessions < fair*8/10 {
				t.Errorf("%+v: sidecar %d has had sessions for %v, and its part is %v", d, i, s.sessions, fair)
			}
		}
		rotating := max(d.sidecars-d.slots, 0)
		if perTurn := opened / int(total/shortTurn); perTurn > 2*rotating+1 || longestWait >= defaultQueryWait {
			t.Errorf("%+v: %d connections in each turn, and up to %v without a session", d, perTurn, longestWait)
		}
	}
}
