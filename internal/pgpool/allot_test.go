package pgpool

import (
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
		{1, 1, false, 0}, {2, 1, false, 0}, {3, 1, false, 1}, {4, 2, false, 1}, {8, 1, false, 5},
		{20, 1, false, 15}, {20, 3, false, 13}, {20, 5, false, 13}, {20, 10, false, 9}, {20, 18, false, 1},
		{20, 19, false, 0}, {20, 50, false, 0}, {100, 3, false, 71},
		{20, 1, true, 19}, {20, 10, true, 1}, {20, 20, true, 0},
	} {
		if got := clientSlots(Slots(c.budget), c.sidecars, c.pooled); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

// claims numbers the processes of its arguments from 1.
func claims(list ...claim) []claim {
	for i := range list {
		list[i].pid = uint32(i + 1)
	}
	return list
}

func claimOf(held, pinned, wanted int, age time.Duration) claim {
	return claim{Usage: Usage{Held: held, Pinned: pinned, Wanted: wanted}, age: age}
}

func TestAllot(t *testing.T) {
	const young, old, older = shortTurn / 2, 2 * shortTurn, 3 * shortTurn
	for name, c := range map[string]struct {
		claims   []claim
		capacity int
		want     []int
	}{
		"no demand":             {claims(claim{}, claim{}), 9, []int{0, 0}},
		"no capacity":           {claims(claimOf(0, 0, 1, old)), 0, []int{0}},
		"one busy among idle":   {claims(claim{}, claimOf(8, 0, 16, 0), claim{}), 13, []int{0, 13, 0}},
		"a small demand is met": {claims(claimOf(9, 0, 18, 0), claimOf(0, 0, 2, 0)), 9, []int{7, 2}},
		"equal demand":          {claims(claimOf(8, 0, 16, 0), claimOf(2, 0, 8, 0)), 10, []int{5, 5}},
		"the odd slot stays":    {claims(claimOf(2, 0, 4, old), claimOf(1, 0, 2, old)), 3, []int{2, 1}},
		"but not for ever":      {claims(claimOf(2, 0, 4, longTurn), claimOf(1, 0, 2, longTurn)), 3, []int{1, 2}},
		"spare sessions stay":   {claims(claimOf(5, 0, 0, old), claimOf(1, 0, 2, 0)), 9, []int{5, 2}},
		"until they are wanted": {claims(claimOf(5, 0, 0, young), claimOf(4, 0, 8, 0)), 9, []int{1, 8}},
		"the waiter is too new": {claims(claimOf(1, 0, 2, old), claimOf(0, 0, 1, young)), 1, []int{1, 0}},
		"the holder is too new": {claims(claimOf(1, 0, 2, young), claimOf(0, 0, 1, old)), 1, []int{1, 0}},
		"the oldest holder goes": {
			claims(claimOf(1, 0, 2, older), claimOf(1, 0, 2, old), claimOf(0, 0, 1, old)), 2, []int{0, 1, 1},
		},
		"the oldest waiter comes": {
			claims(claimOf(1, 0, 2, old), claimOf(0, 0, 1, old), claimOf(0, 0, 1, older)), 1, []int{0, 0, 1},
		},
		"a free slot needs no turn": {claims(claimOf(0, 0, 1, 0), claimOf(0, 0, 1, young)), 1, []int{0, 1}},
		"a pinned holder stays": {
			claims(claimOf(1, 1, 1, older), claimOf(1, 0, 2, old), claimOf(0, 0, 1, old)), 2, []int{1, 0, 1},
		},
		"pinned beyond capacity": {claims(claimOf(5, 5, 6, old), claimOf(0, 0, 1, old)), 3, []int{5, 0}},
		"one pinned session leaves the other clients their turn": {
			claims(claimOf(1, 1, 2, old), claimOf(1, 0, 2, old)), 2, []int{2, 0},
		},
		"many pinned sessions do not": {claims(claimOf(6, 6, 7, older), claimOf(3, 0, 6, old)), 9, []int{6, 3}},
	} {
		if got := allot(c.claims, c.capacity); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// Sidecars that always want more follow allot, in steps of a tenth of a turn.
func TestSidecarsTakeTurns(t *testing.T) {
	const sidecars, steps, step = 10, 2000, shortTurn / 10
	for _, capacity := range []int{1, 2, 5, 9} {
		all := claims(slices.Repeat([]claim{claimOf(0, 0, 2, 0)}, sidecars)...)
		served := make([]int, sidecars)
		opened, longestWait := 0, time.Duration(0)
		for range steps {
			for i, target := range allot(all, capacity) {
				c := &all[i]
				if c.age += step; c.Held == 0 {
					longestWait = max(longestWait, c.age)
				}
				if target != c.Held {
					opened += max(target-c.Held, 0)
					c.Held, c.age = target, 0
				}
				served[i] += target
			}
		}
		turns, rotating := int(steps*step/shortTurn), min(capacity, sidecars-capacity)
		if opened > capacity+turns*rotating {
			t.Errorf("%d slots: %d sessions were opened in %d turns", capacity, opened, turns)
		}
		if limit := time.Duration(sidecars/capacity+1) * shortTurn; longestWait > limit {
			t.Errorf("%d slots: a sidecar waited for %v, want at most %v", capacity, longestWait, limit)
		}
		if fair := steps * capacity / sidecars; slices.Min(served) < fair*9/10 {
			t.Errorf("%d slots: the sidecars had sessions for %v steps, want about %d each", capacity, served, fair)
		}
	}
}

// taken returns holders for these slots.
func taken(slots ...int) map[int]uint32 {
	holders := map[int]uint32{}
	for _, slot := range slots {
		holders[slot] = uint32(100 + slot)
	}
	return holders
}

// Two sidecars have seven slots, of which 3 to 7 are client slots. The first one judges.
func TestJudge(t *testing.T) {
	type result struct {
		Allowance
		poolShare       int
		vacate, crowded bool
	}
	for name, c := range map[string]struct {
		census census
		want   result
	}{
		"the first session": {
			census{holders: taken(1, 2), claims: claims(claimOf(0, 0, 1, 0), claim{})},
			result{Allowance: Allowance{Open: 1, Keep: 5}, poolShare: 3},
		},
		"pools fill the client slots": {
			census{holders: taken(1, 2, 3, 4, 5, 6, 7), claims: claims(claimOf(0, 0, 4, 0), claim{})},
			result{Allowance: Allowance{Keep: 5}, poolShare: 1},
		},
		"a pool could use a reserved slot": {
			census{holders: taken(1, 3, 4, 5, 6, 7), claims: claims(claimOf(4, 0, 8, 0), claim{})},
			result{Allowance: Allowance{Open: 4, Keep: 5, Denied: true}, poolShare: 1, vacate: true},
		},
		"another sidecar is due a slot": {
			census{holders: taken(1, 2, 3, 4, 5, 6, 7), claims: claims(claimOf(5, 0, 9, 0), claimOf(0, 0, 1, 0))},
			result{Allowance: Allowance{Open: 4, Keep: 4, Denied: true}, poolShare: 1},
		},
		"another sidecar waits for pinned sessions": {
			census{holders: taken(1, 2, 3, 4, 5, 6, 7), claims: claims(claimOf(5, 5, 5, 0), claimOf(0, 0, 1, 0))},
			result{Allowance: Allowance{Open: 5, Keep: 5, Yield: true}, poolShare: 1},
		},
		"clients leave one slot": {
			census{holders: taken(1, 2, 3, 4, 5, 6, 7), claims: claims(claimOf(6, 6, 6, 0))},
			result{Allowance: Allowance{Open: 6, Keep: 6}, poolShare: 1, crowded: true},
		},
	} {
		v := judge(c.census, 1, 7, 2)
		if got := (result{v.Allowance, v.poolShare, v.vacate, v.crowded}); got != c.want {
			t.Errorf("%s:\n got %+v\nwant %+v", name, got, c.want)
		}
	}
}

func TestEvictionNeedsAStarvingSidecarAndAGrace(t *testing.T) {
	full := census{holders: taken(1, 2, 3), claims: claims(claimOf(2, 2, 2, time.Hour))}
	starving := full
	starving.starving = true
	var a arbiter
	now := time.Now()
	for i, step := range []struct {
		after    time.Duration
		census   census
		sidecars int // by gossip
		want     int
	}{
		{0, full, 2, 0},
		{time.Minute, full, 2, 0}, // the second sidecar does not ask for a slot
		{time.Second, starving, 1, 0},
		{evictionGrace / 2, full, 1, 0},
		{evictionGrace / 2, full, 1, 2},
		{starvingMemory, full, 1, 0},
	} {
		now = now.Add(step.after)
		if got := a.conclude(step.census, 1, 3, step.sidecars, now).Evict; got != step.want {
			t.Errorf("step %d: evicts up to slot %d, want %d", i, got, step.want)
		}
	}
}

func TestPausedSidecarIsNotWaitedFor(t *testing.T) {
	var a arbiter
	begun := time.Now()
	for _, c := range []struct {
		after time.Duration
		want  int // for the first sidecar, whose turn is over
	}{{0, 1}, {staleAfter / 2, 1}, {staleAfter, 0}} {
		age := shortTurn + c.after
		paused := claimOf(1, 0, 0, time.Second)
		all := claims(claimOf(1, 0, 2, age), claimOf(0, 0, 1, age), paused)
		seen := census{holders: taken(1, 2, 3, 4, 5), claims: all}
		if got := a.conclude(seen, 1, 5, 3, begun.Add(c.after)).Keep; got != c.want {
			t.Errorf("after %v: keeps %d sessions, want %d", c.after, got, c.want)
		}
	}
}

func TestClaimsAsLocks(t *testing.T) {
	for _, c := range [][2]claim{
		{{}, {}},
		{claimOf(3, 1, 6, time.Second), claimOf(3, 1, 6, time.Second)},
		{claimOf(1, 1, 1, 1000*oldAge+time.Second), claimOf(1, 1, 1, oldAge+time.Second)},
	} {
		var seen census
		for _, key := range c[0].keys() {
			seen.add(LockClaim, key, 0)
		}
		if !slices.Equal(seen.claims, c[1:]) {
			t.Errorf("%+v is read as %+v", c[0], seen.claims)
		}
	}
}

func TestNextCensus(t *testing.T) {
	const never = time.Duration(-1)
	allowed := func(open, target int, denied bool) verdict {
		return verdict{Allowance: Allowance{Open: open, Denied: denied}, target: target}
	}
	for name, c := range map[string]struct {
		verdict verdict
		usage   Usage
		due     time.Duration
		want    time.Duration
	}{
		"enough":                {allowed(2, 2, false), Usage{Held: 2, Wanted: 2}, 0, never},
		"may open":              {allowed(3, 3, false), Usage{Held: 2, Wanted: 4}, 0, never},
		"first demand":          {verdict{}, Usage{Wanted: 1}, 0, 0},
		"more demand":           {allowed(2, 2, false), Usage{Held: 2, Wanted: 4}, 0, 0},
		"denied":                {allowed(2, 2, true), Usage{Held: 2, Wanted: 4}, 0, never},
		"denied, none to share": {allowed(1, 1, true), Usage{Held: 1, Pinned: 1, Wanted: 2}, 0, censusLater},
		"a slot is due":         {allowed(2, 3, true), Usage{Held: 2, Wanted: 4}, 0, censusSoon},
		"a slot is overdue":     {allowed(2, 3, true), Usage{Held: 2, Wanted: 4}, handOverTime, never},
	} {
		got, early := c.verdict.nextCensus(c.usage, c.due)
		if !early {
			got = never
		}
		if got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
