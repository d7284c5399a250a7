package pgpool

import (
	"cmp"
	"context"
	"time"
)

const (
	// openWindow is roughly how many sessions the average of the time to open one covers.
	openWindow = 4
	// growthFactor sets the growth delay: this multiple of the time to open a session, and at most the longest wait
	// divided by it.
	growthFactor = 4
	// minGrowthCheck is the shortest time between two checks of the head of the queue.
	minGrowthCheck = 2 * time.Millisecond
	// backlogDecay is how many times slower the backlog shrinks than it grows.
	backlogDecay = 4
)

// growth decides when a pool opens another session.
//
// Each session costs the server a process: milliseconds of CPU, or tens of them where memory is slow. If a pool opened
// one for every caller that finds none idle, all sidecars would answer a short delay with dozens at once, and take from
// the server what it lacks most. So a pool opens one session at a time, for a caller that has waited several times as
// long as opening takes. After a short delay the waiters are served sooner by the sessions that are released.
//
// Another session also pays off when some Request is always waiting, though none for long. So consecutive waits add up
// in backlog, which counts like the wait of one caller (the ski rental rule: rent until that has cost the price). A
// Batch adds nothing to it, because the longer it waits, the more work one session does for it.
//
// With the zero value, all sessions count as open. admission.mu guards it.
type growth struct {
	usable    func() int    // the open sessions that permit holders can have
	openTime  time.Duration // moving average of the time to open a session
	timer     *time.Timer   // fires when the head of the queue may have waited long enough; nil until first needed
	requests  int           // waiters of class Request
	backlog   time.Duration // time with requests > 0 since a session was last opened, less a part of the time without
	backlogAt time.Time     // backlog is up to date until then
}

// mayHaveSession decides whether one more caller may have a session: one is idle, or none is being opened and the
// caller has waited for the growth delay.
func mayHaveSession(inUse, open int, waited, delay time.Duration) bool {
	switch {
	case inUse < open || inUse == 0:
		return true
	case open == 0:
		return false // the first session is being opened, and will serve all callers
	}
	return inUse == open && waited >= delay
}

func (g *growth) enqueued(now time.Time, c Class) {
	g.advance(now)
	if c == Request {
		g.requests++
	}
}

func (g *growth) dequeued(now time.Time, c Class) {
	g.advance(now)
	if c == Request {
		g.requests--
	}
}

// advance brings backlog up to date.
func (g *growth) advance(now time.Time) {
	passed := now.Sub(g.backlogAt)
	g.backlogAt = now
	if g.requests > 0 {
		g.backlog += passed
	} else {
		g.backlog = max(0, g.backlog-passed/backlogDecay)
	}
}

// creditedWait is a caller's own wait, or for a Request the backlog if that is longer.
func (g *growth) creditedWait(c Class, waited time.Duration) time.Duration {
	if c == Request {
		return max(waited, g.backlog)
	}
	return waited
}

// growthDelay is how long a caller waits before a session is opened for it.
func (a *admission) growthDelay() time.Duration {
	return min(growthFactor*a.growth.openTime, a.maxWait/growthFactor)
}

// grant takes a permit for a caller that has waited so long, if capacity and growth allow it. The caller holds a.mu.
func (a *admission) grant(c Class, waited time.Duration) bool {
	if a.inUse >= a.capacity {
		return false
	}
	if a.growth.usable != nil && a.inUse > 0 {
		open := a.growth.usable()
		// Control work does not wait for a first session that another caller is opening: that attempt may hang.
		exempt := c == Control && open == 0
		if !exempt && !mayHaveSession(a.inUse, open, a.growth.creditedWait(c, waited), a.growthDelay()) {
			return false
		}
		if a.inUse >= open {
			a.growth.backlog = 0 // this caller opens a session
		}
	}
	a.addInUse(1)
	return true
}

// opened records how long it took to open a session.
func (a *admission) opened(took time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.growth.openTime = cmp.Or(a.growth.openTime, took)
	a.growth.openTime += (took - a.growth.openTime) / openWindow
}

// scheduleGrowth sets the timer for when the head of the queue will have waited for the growth delay. The caller holds
// a.mu.
func (a *admission) scheduleGrowth(now time.Time) {
	if a.growth.usable == nil || a.queue.Len() == 0 || a.inUse >= a.capacity {
		return // the next leave admits the next waiter
	}
	head := a.queue.Front().Value.(*waiter)
	left := max(a.growthDelay()-a.growth.creditedWait(head.class, now.Sub(head.since)), minGrowthCheck)
	if a.growth.timer != nil {
		a.growth.timer.Reset(left)
		return
	}
	a.growth.timer = time.AfterFunc(left, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.admitNext()
	})
}

// openDeadline is when a client's request stops waiting for the session that is being opened for it: 1.5 times maxWait
// after it arrived. The connect semaphore and the server may take longer, but a rejection must reach the client within
// twice maxWait, on a busy machine too. A Batch may have arrived earlier, which the deadline of ctx tells.
//
// A request that is already past that time, because the sidecar was paused or a cache server slow, still gets a moment:
// a session may be idle.
func (a *admission) openDeadline(ctx context.Context, arrived time.Time) time.Time {
	deadline := arrived.Add(a.maxWait)
	if end, ok := ctx.Deadline(); ok && end.Before(deadline) {
		deadline = end
	}
	deadline = deadline.Add(a.maxWait / 2)
	if moment := time.Now().Add(a.maxWait / growthFactor); deadline.Before(moment) {
		return moment
	}
	return deadline
}
