package origin

import (
	"context"
	"time"
)

// Each session costs its server a process: some milliseconds of a processor, or tens where memory is dear. A pool that opened one for everybody who finds none idle
// would answer a moment's delay with dozens at once, in all sidecars, and take from the shard just what it is short of. So a session is opened for who has waited several
// times as long as it takes to open one, and for one at a time. Who waits has what is given back meanwhile, which after a short delay is soon.
//
// Where somebody always waits, though none of them for long, one more session is worth it too: it is opened when they have waited for as long, one after the other, as
// a single one would have had to. (The rule of who rents skis until that has cost as much as to buy them.) Loads do not count: they share a statement, so the same
// session brings more of them the more there are.

// growth is what an admission knows of the sessions that there are. The zero value is of one whose sessions are all there.
type growth struct {
	sessions func() int    // those that requests can have
	takes    time.Duration // to open one, on the average of late
	look     *time.Timer   // when who is in front may have waited for long enough; nil: never yet
	alone    int           // of those who wait: who has a session for himself
	lack     time.Duration // for how long one of these has waited since a session was last opened, less a part of the time in which none did
	lackAt   time.Time     // when that was brought up to date
}

const (
	// growthOf is of how many sessions, about, the average is.
	growthOf = 4
	// growthWaits is how many times as long as it takes to open a session somebody waits before one is opened for him; and after which part of the time that he may wait it is in any case.
	growthWaits = 4
	// growthLook is the least time between two looks at who waits.
	growthLook = 2 * time.Millisecond
	// growthForgets is how many times as long nobody must wait as somebody has, for that to be forgotten.
	growthForgets = 4
)

// mayHave decides whether one more request may have a session: one is idle, or may be opened for who has waited for so long, because none
// is being opened. Pure.
func mayHave(inUse, there int, waited, patience time.Duration) bool {
	switch {
	case inUse < there || inUse == 0:
		return true
	case there == 0:
		return false // the first one is being opened, and will be there for all
	}
	return inUse == there && waited >= patience
}

// came and went are told who comes to wait, and who waits no longer.
func (g *growth) came(now time.Time, c class) {
	g.passed(now)
	if c == request {
		g.alone++
	}
}

func (g *growth) went(now time.Time, c class) {
	g.passed(now)
	if c == request {
		g.alone--
	}
}

// passed brings lack up to date.
func (g *growth) passed(now time.Time) {
	took := now.Sub(g.lackAt)
	g.lackAt = now
	if g.alone > 0 {
		g.lack += took
	} else {
		g.lack = max(0, g.lack-took/growthForgets)
	}
}

// waited is for how long somebody has waited, or others right before him.
func (g *growth) waited(c class, himself time.Duration) time.Duration {
	if c == request {
		return max(himself, g.lack)
	}
	return himself
}

// patience is how long somebody waits until a session is opened for him.
func (a *admission) patience() time.Duration {
	return min(growthWaits*a.growth.takes, a.maxWait/growthWaits)
}

// takeRoom admits one that has waited for so long, if it may be. While there is no session at all our own questions wait for none that is being opened: it may lead nowhere.
// a.mu is held.
func (a *admission) takeRoom(c class, waited time.Duration) bool {
	if a.inUse >= a.capacity {
		return false
	}
	if a.growth.sessions != nil && a.inUse > 0 {
		there := a.growth.sessions()
		if !mayHave(a.inUse, there, a.growth.waited(c, waited), a.patience()) && !(c == internal && there == 0) {
			return false
		}
		if a.inUse >= there {
			a.growth.lack = 0 // one is opened for it
		}
	}
	a.use(1)
	return true
}

// opened is told how long it has taken to open a session.
func (a *admission) opened(took time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.growth.takes == 0 {
		a.growth.takes = took
	}
	a.growth.takes += (took - a.growth.takes) / growthOf
}

// tend sees to it that who is in front is looked at again when he has waited for long enough. a.mu is held.
func (a *admission) tend(now time.Time) {
	if a.growth.sessions == nil || a.queue.Len() == 0 || a.inUse >= a.capacity {
		return // whoever leaves lets the next one in
	}
	front := a.queue.Front().Value.(*waiter)
	again := max(a.patience()-a.growth.waited(front.class, now.Sub(front.since)), growthLook)
	if a.growth.look == nil {
		a.growth.look = time.AfterFunc(again, func() {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.admitNext()
		})
		return
	}
	a.growth.look.Reset(again)
}

// openedBy is until when somebody who came at that time waits for a session that is opened for him: half as long again as he may wait until that is begun. The door and the server may be longer about
// it, and that he is not served is to have reached him within twice that wait, on a busy machine too. A call that shares its statement may have come earlier than the statement: ctx ends when its wait does.
// Who comes later than that, because the sidecar stood still or a cache server was slow, has a moment nevertheless: a session may be idle.
func (a *admission) openedBy(ctx context.Context, came time.Time) time.Time {
	until := came.Add(a.maxWait)
	if end, ok := ctx.Deadline(); ok && end.Before(until) {
		until = end
	}
	until = until.Add(a.maxWait / 2)
	if moment := time.Now().Add(a.maxWait / growthWaits); until.Before(moment) {
		return moment
	}
	return until
}

// unopened counts somebody whose session was not opened in time, and says so.
func (a *admission) unopened() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.tooLate()
}
