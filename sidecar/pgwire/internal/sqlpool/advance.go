package sqlpool

import (
	"errors"
	"slices"
	"time"
)

// A small pool has no reserve to speak of, and its one spare session may go to a transaction that then waits for a row.
// So while sessions are scarce, a block that will probably spread takes one on every shard in advance, in the same
// order as all others. It then never waits for a session while it has a lock, whatever other sidecars do.

// ErrStandsStill ends the wait for a session in advance. The client goes on without it, since it may never need it.
var ErrStandsStill = errors.New("long transactions have all sessions of the shard")

// TakesInAdvance reports whether a new loan, which needs one shard now, should begin with a session on each of so many
// shards. Until a deadlock, that is only for one that will probably use them all.
func (b *Borrower[C]) TakesInAdvance(needed string, shards int) bool {
	if b.kind != Block || b.expected() < 2 {
		return false
	}
	l := b.lender
	deadlocked := l.now().Sub(l.deadlockAt) < cautionTime
	scarce := b.expected() >= shards && l.now().Sub(l.pools.deniedAt) < cautionTime
	if (deadlocked || scarce) && !slices.ContainsFunc(l.shards, (*userPool[C]).standsStill) {
		b.inAdvance, b.needsOnly = true, needed
	}
	return b.inAdvance
}

// longestStandstill is how long the detector may take to end a cycle.
func (u *userPool[C]) longestStandstill() time.Duration {
	return 3 * standstill(u.pool.pools.cfg.QueryWait)
}

func (u *userPool[C]) standsStill() bool {
	return len(u.idle) == 0 && len(u.sessions) > 0 && u.pool.now().Sub(u.servedAt) >= u.longestStandstill()
}

// dismissStuck gives ErrStandsStill to the clients that have waited in vain for a session which they do not need yet.
func (u *userPool[C]) dismissStuck(now time.Time) {
	var stuck []*waiter[C]
	for place := u.queue.Front(); place != nil; place = place.Next() {
		w := place.Value.(*waiter[C])
		if w.stuckFor(now) < u.longestStandstill() {
			break
		}
		if needed := w.borrower.needsOnly; needed != "" && needed != u.pool.name {
			stuck = append(stuck, w)
		}
	}
	var none C
	for _, w := range stuck {
		if w.done != nil { // an earlier client's turn may have ended this wait
			w.borrower.inAdvance = false
			u.dequeue(w.place).finish(none, ErrStandsStill)
		}
	}
}

// SetAside keeps a session of the loan for a later TryAcquire.
func (b *Borrower[C]) SetAside(c C) {
	if s := b.lender.pools.sessions[c]; s != nil && s.borrower == b {
		b.aside = append(b.aside, s)
	}
}

// ReleaseUnused releases the sessions that are set aside.
func (b *Borrower[C]) ReleaseUnused() {
	for len(b.aside) > 0 {
		b.aside[0].user.release(b.aside[0])
	}
}

// takeAside returns the session of u that is set aside, or nil.
func (b *Borrower[C]) takeAside(u *userPool[C]) *session[C] {
	i := slices.IndexFunc(b.aside, func(s *session[C]) bool { return s.user == u })
	if i < 0 {
		return nil
	}
	s := b.aside[i]
	if !u.pool.reusable(s) {
		u.close(s)
		return nil
	}
	b.aside = slices.Delete(b.aside, i, i+1)
	return s
}

// reclaim releases the sessions that have been set aside for long. Their clients may be idle, or keep another session.
func (u *userPool[C]) reclaim(now time.Time) {
	limit := 4 * standstill(u.pool.pools.cfg.QueryWait)
	for _, s := range u.sessions {
		if s.borrower != nil && now.Sub(s.since) >= limit && slices.Contains(s.borrower.aside, s) {
			u.release(s)
		}
	}
}
