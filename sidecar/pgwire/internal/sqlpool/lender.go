package sqlpool

import (
	"math"
	"slices"
	"time"
)

// Pools that served all clients in the order of their arrival would deadlock:
//
//  1. Transactions that begin on s1 take all sessions there, and others take all on s2.
//  2. Each asks for a session on the other shard.
//
// So while a user's transactions spread, holders are served first, and newcomers leave sessions idle for them. One such
// session would do for readers. But a writer may take it and then wait for a row, whose owner needs a session too. So
// the reserve is as large as the holders are expected to need.

const (
	// A lender keeps reserves until both so much time and so many loans have passed without one that spreads.
	cautionTime  = time.Minute
	cautionLoans = 100
)

// caution says whether a user's loans may wait for each other. It is pure.
type caution struct {
	on       bool
	sawBlock bool
	raisedAt time.Time
	loans    int // that have ended since it was turned on or raised
}

// begin follows the start of a loan. Nothing is known of the first transaction blocks, so they are taken to spread.
func (c *caution) begin(kind Kind) {
	if kind == Block && !c.sawBlock {
		c.on, c.sawBlock, c.loans = true, true, 0
	}
}

// end follows the end of a loan.
func (c *caution) end(now time.Time) {
	c.loans++
	if c.on && c.loans >= cautionLoans && now.Sub(c.raisedAt) >= cautionTime {
		c.on = false
	}
}

func (c *caution) raise(now time.Time) { c.on, c.raisedAt, c.loans = true, now, 0 }

// lender decides which of one user's clients get sessions, on all shards.
type lender[C Conn] struct {
	pools  *Pools[C]
	user   string
	shards []*userPool[C]

	caution    caution
	lastSpan   [kinds]int // the sessions of the loan that has ended last, which is what a new client is expected to need
	deadlockAt time.Time  // when a client was last the victim of one

	serveQueued bool
	serveTask   func() // made once, so that submitting it allocates nothing
}

func (p *Pools[C]) lender(user string) *lender[C] {
	l := p.lenders[user]
	if l == nil {
		l = &lender[C]{pools: p, user: user}
		l.serveTask = func() {
			l.serveQueued = false
			l.serve()
		}
		p.lenders[user] = l
	}
	return l
}

func (l *lender[C]) now() time.Time { return l.pools.deps.Loop.Now() }

func (l *lender[C]) isRecent(at time.Time) bool {
	return l.now().Sub(at) < standstill(l.pools.cfg.QueryWait)
}

// scheduleServe has serve run as a task, so that no client goes on from within the call of another one.
func (l *lender[C]) scheduleServe() {
	if !l.serveQueued && slices.ContainsFunc(l.shards, (*userPool[C]).couldServe) {
		l.serveQueued = l.pools.deps.Loop.Submit(l.serveTask)
	}
}

// serve gives idle sessions to waiting clients.
func (l *lender[C]) serve() {
	for {
		var first *waiter[C]
		for _, u := range l.shards {
			first = earlier(first, l.next(u))
		}
		if first == nil {
			return
		}
		if s := first.user.take(nil); s != nil {
			first.borrower.hold(s)
			first.user.dequeue(first.place).finish(s.conn, nil)
		}
	}
}

// earlier returns the waiter that is served first. Either may be nil.
func earlier[C Conn](a, b *waiter[C]) *waiter[C] {
	if a == nil {
		return b
	}
	if b != nil && b.borrower.precedes(a.borrower) {
		return b
	}
	return a
}

// next returns the waiter that may have an idle session of u now, or nil.
func (l *lender[C]) next(u *userPool[C]) (first *waiter[C]) {
	if !u.couldServe() {
		return nil
	}
	if !l.caution.on {
		return u.front()
	}
	for _, w := range u.holders {
		if l.admits(w.borrower, u) {
			first = earlier(first, w)
		}
	}
	if first != nil || !l.hasRoom(u) {
		return first
	}
	awaited := l.isAwaited(u)
	for place := u.queue.Front(); place != nil; place = place.Next() {
		w := place.Value.(*waiter[C])
		if b := w.borrower; !b.isHolder() && !(b.inAdvance && awaited) && !l.addsToBacklog(b, u) {
			return w
		}
	}
	return nil
}

// admits reports whether b may have an idle session of u.
func (l *lender[C]) admits(b *Borrower[C], u *userPool[C]) bool {
	switch {
	case !l.caution.on:
		return true
	case b.inAdvance && !b.blocks && l.isAwaited(u):
		return false
	case b.isHolder():
		return b.blocks || l.isSafe(b, u)
	}
	return l.hasRoom(u) && !l.addsToBacklog(b, u)
}

// isSafe is the banker's algorithm: b takes the last session of u only if b could still get one on every shard. So one
// client can always finish, and frees a session in each exhausted pool. A nil b stands for a newcomer.
func (l *lender[C]) isSafe(b *Borrower[C], u *userPool[C]) bool {
	if len(u.idle) > 1 {
		return true
	}
	for _, other := range l.shards {
		lacks := other != u && (b == nil || !b.holdsIn(other))
		if lacks && len(other.idle) == 0 && l.expectsReturn(other) {
			return false
		}
	}
	return true
}

// expectsReturn reports whether a session of u has been lent lately. The lender makes no client wait for the other
// sessions, whose transactions may last for hours.
func (l *lender[C]) expectsReturn(u *userPool[C]) bool {
	return slices.ContainsFunc(u.sessions, func(s *session[C]) bool {
		return s.borrower != nil && (l.isRecent(s.since) || l.isRecent(l.deadlockAt))
	})
}

// hasRoom reports whether a newcomer may have an idle session of u.
func (l *lender[C]) hasRoom(u *userPool[C]) bool {
	switch {
	case len(u.idle) > u.maxReserve():
		return true
	case !l.expectsReturn(u):
		return l.isSafe(nil, u)
	}
	return len(u.idle) > 1 && len(u.idle) > l.expectedIn(u)
}

// expectedIn is how many open transaction blocks will probably ask u for a session.
func (l *lender[C]) expectedIn(u *userPool[C]) int {
	sum := 0.0
	for _, other := range l.shards {
		for _, s := range other.sessions {
			b := s.borrower
			if b == nil || b.sessions[0] != s || b.kind != Block || b.inAdvance || b.holdsIn(u) {
				continue
			}
			if more := b.expected() - len(b.sessions); more > 0 && l.now().Sub(b.began) < cautionTime {
				sum += float64(more) / float64(max(len(l.shards)-len(b.sessions), more))
			}
		}
	}
	return int(math.Ceil(sum))
}

// addsToBacklog reports whether the newcomer b would probably take a session of u only to wait for another pool, or to
// overtake an older newcomer there once more. A pool that stands still holds nobody back, since its shard may be down.
func (l *lender[C]) addsToBacklog(b *Borrower[C], u *userPool[C]) bool {
	return b.expected() > 1 && slices.ContainsFunc(l.shards, func(other *userPool[C]) bool {
		if other == u || other.queue.Len() == 0 || !l.isRecent(other.servedAt) {
			return false
		}
		overtaken := other.oldest().Before(other.holderBegan) && other.oldest().Before(b.began)
		return overtaken || len(other.holders) > 0
	})
}

// needsLastIdle reports whether u must not give its only idle session to another user or sidecar. Those get the next
// one that is released, and none might be without this one.
func (l *lender[C]) needsLastIdle(u *userPool[C]) bool {
	lent := func(s *session[C]) bool { return s.borrower != nil }
	if !l.caution.on || len(u.idle) != 1 || !slices.ContainsFunc(u.sessions, lent) {
		return false
	}
	return len(u.holders) > 0 || l.lacks(u, func(*Borrower[C]) bool { return true })
}

// isAwaited reports whether the last idle session of u must not be taken in advance, because a block that is under way
// may need it.
func (l *lender[C]) isAwaited(u *userPool[C]) bool {
	return len(u.idle) == 1 &&
		l.lacks(u, func(b *Borrower[C]) bool { return b.kind == Block && !b.inAdvance && b.expected() > 1 })
}

// lacks reports whether such a borrower has lately got a session, and has none of u.
func (l *lender[C]) lacks(u *userPool[C], such func(*Borrower[C]) bool) bool {
	for _, other := range l.shards {
		for _, s := range other.sessions {
			if b := s.borrower; b != nil && l.isRecent(s.since) && !b.holdsIn(u) && such(b) {
				return true
			}
		}
	}
	return false
}
