package pgpool

import (
	"time"

	"ringside/internal/wait"
)

const (
	// A contested slot changes hands once its holder has had it for a turn. The turn is short for a sidecar's only
	// session, since the clients of another one have none meanwhile, and long for any further one.
	shortTurn = 500 * time.Millisecond
	longTurn  = 10 * time.Second
	// handOverTime is how long a slot that was given up is left to the session that waits for it.
	handOverTime = 100 * time.Millisecond
	// longestDenial bounds the pause between two waits of a sidecar that has sessions.
	longestDenial = 30 * time.Second
)

// Usage describes the client sessions of one Claimant.
type Usage struct {
	Held   int // sessions that are idle or in use
	Pinned int // those of them that one client has had for so long that it may never release them
	Wanted int // how many sessions the clients have use for, the pinned ones included
	// Stalled says that a client has waited for longer than a busy pool alone would explain.
	Stalled bool
}

// division is how many client slots there are, and how many sidecars may want them.
type division struct{ slots, sidecars int }

func (d division) fair() int {
	n := max(d.sidecars, 1)
	return (d.slots + n - 1) / n
}

// longestPause is the pause between two waits with which all sidecars together wait for half of the time. Each wait
// occupies a connect permit.
func (d division) longestPause() time.Duration {
	return min(max(2*time.Duration(d.sidecars)*slotWait, 4*shortTurn), longestDenial)
}

// jittered takes a random number in [0, 1).
func jittered(pause time.Duration, random float64) time.Duration {
	return time.Duration(float64(pause) * (0.75 + random/2))
}

// attempt says how a new session competes for a slot.
type attempt struct {
	level int
	wait  bool
}

// claim decides when a Claimant tries for another session, and when it gives one up. The sessions of busy sidecars
// converge on equal numbers: one that is denied signals how many it has, and only those that have more yield. It is
// pure.
type claim struct {
	Usage
	changed time.Time // when Held last changed
	holding time.Time // since when Held has been above 0

	attempt *attempt // under way
	denials int      // in a row
	retryAt time.Time
	// surplusAt is retryAt for a wait beyond the fair number. Unlike retryAt it outlasts the turns that come meanwhile.
	surplusAt time.Time
	invited   bool // a slot is probably free, so an attempt need not wait for retryAt or for the end of a turn

	keep      int // while it sheds
	shedUntil time.Time
	shedBusy  bool      // its own clients have use for the sessions that it sheds
	yieldedAt time.Time // when it last gave up such a session
}

// level is the number of sessions by which c competes. Pinned sessions up to the fair number do not count against the
// first session that the other clients can share: one LISTEN must not leave them without any.
func (c *claim) level(d division) int {
	if shared := c.Held - c.Pinned; shared <= 1 && c.Pinned <= d.fair() {
		return shared
	}
	return c.Held
}

func (c *claim) sheds(now time.Time) bool { return now.Before(c.shedUntil) }

// update takes a new usage.
func (c *claim) update(u Usage, now time.Time) {
	if u.Held != c.Held {
		c.changed = now
	}
	if c.Held == 0 {
		c.holding = now
	}
	switch {
	case u.Held < c.Held && !c.sheds(now):
		c.invited = true
	case u.Held < c.Held && c.shedBusy:
		c.yieldedAt, c.retryAt, c.denials, c.invited = now, now.Add(2*shortTurn), max(c.denials, 2), false
	}
	if u.Held > c.Held || u.Held <= c.keep {
		c.shedUntil = time.Time{}
	}
	if now.Sub(c.retryAt) > longTurn {
		c.denials = 0
	}
	c.Usage = u
}

// denied reports whether c wants more sessions than it can get.
func (c *claim) denied(d division) bool {
	return c.Wanted > c.Held && (c.Held >= d.slots || c.denials > 0)
}

// due reports whether c may wait for a slot. Without a session to share, only the turn of the next holder delays it.
func (c *claim) due(d division, now time.Time) bool {
	level := c.level(d)
	paused := now.Before(c.retryAt) || level >= d.fair() && c.denials > 0 && now.Before(c.surplusAt)
	return now.Sub(c.yieldedAt) >= shortTurn && (level == 0 || !paused)
}

func (c *claim) mayOpen(d division, now time.Time) bool {
	return c.Held < d.slots && (c.invited || c.due(d, now))
}

// begin starts an attempt. The first one that a sidecar with sessions makes does not wait, so that it soon learns of a
// denial: one of its users may then make room for another.
func (c *claim) begin(d division, now time.Time) attempt {
	a := attempt{level: c.level(d)}
	a.wait = c.due(d, now) && (a.level == 0 || c.denials > 0)
	c.attempt, c.invited = &a, false
	return a
}

// granted ends an attempt that has got a slot. After a wait, the next one is unlikely to find a slot free.
func (c *claim) granted(waited bool, now time.Time) {
	if c.attempt, c.denials, c.retryAt = nil, 0, now; waited {
		c.denials = 1
	}
}

// refused ends an attempt that has got none. random lies in [0, 1).
func (c *claim) refused(d division, now time.Time, random float64) {
	waited := c.attempt.wait
	c.failed(d, now, random)
	switch {
	case waited:
		c.denials = max(c.denials+1, 2)
		c.retryAt = now.Add(jittered(wait.BackoffAfter(c.denials-1, 2*shortTurn, d.longestPause()), random))
	case c.denials == 0:
		c.denials, c.retryAt = 1, now.Add(handOverTime)
	}
}

// failed ends an attempt that has got no slot, or no connect permit. A sidecar that has its fair number then leaves the
// permits to those that have not. Otherwise:
//
//  1. Nine sidecars have one of nine slots each, and wait in turn for a second one, which none of them yields.
//  2. Each wait occupies the only connect permit.
//  3. The tenth sidecar seldom gets that permit, and so cannot signal that it has no session.
func (c *claim) failed(d division, now time.Time, random float64) {
	if c.attempt.wait && c.attempt.level >= d.fair() {
		c.surplusAt = now.Add(jittered(d.longestPause(), random))
	}
	c.attempt = nil
}

// observe takes what a probe has found.
func (c *claim) observe(found demand, d division, now time.Time) {
	grace := shortTurn // the waiter may be about to open several sessions
	if c.level(d) == 0 {
		grace = handOverTime
	}
	if found.free && c.denied(d) && now.Sub(c.yieldedAt) >= grace {
		c.invited = true
	}
	if own := c.attempt; !found.unmet || c.sheds(now) || own != nil && own.wait && own.level <= found.level {
		return
	}
	if n := c.surplus(found.level, d, now); n > 0 {
		// A pinned session may be released only after its waiter has given up. That one will come again.
		c.keep, c.shedUntil, c.shedBusy = c.Held-n, now.Add(longTurn), c.Held-n < c.Wanted
	}
}

// surplus is how many sessions c gives up for a waiter. The waiter at most doubles its own.
func (c *claim) surplus(waiter int, d division, now time.Time) int {
	own, turn := max(c.level(d), min(c.Held, 1)), longTurn
	if waiter == 0 {
		turn = shortTurn
	}
	n := max(c.Held-c.Wanted, (own-waiter)/2)
	if n <= 0 && own > waiter && now.Sub(c.changed) >= turn {
		n = 1
	}
	return min(n, max(waiter, 1))
}
