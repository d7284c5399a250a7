package sqlpool

import (
	"container/list"
	"fmt"
	"slices"
	"time"

	"ringside/internal/pgpool"
	"ringside/shard"
)

type state uint8

const (
	idle state = iota
	inUse
	closing
)

// session is one session on a shard.
type session[C Conn] struct {
	conn    C
	server  *pgpool.ClientSession
	user    *userPool[C]
	state   state
	since   time.Time // when it got its state
	opened  time.Time
	expires time.Time

	borrower *Borrower[C] // nil unless it is part of a loan
}

// waiter is a client in a queue.
type waiter[C Conn] struct {
	borrower *Borrower[C]
	user     *userPool[C]
	place    *list.Element
	since    time.Time
	done     func(C, error) // nil once it has been called or cancelled
}

// userPool is the sessions and the queue of one user on one shard.
type userPool[C Conn] struct {
	pool     *shardPool[C]
	name     string
	sessions []*session[C]
	idle     []*session[C] // the last one was released last
	queue    list.List     // of *waiter[C], the oldest in front
	backlog  backlog
	shared   int       // sessions that are neither pinned nor being closed, as of the last balance
	servedAt time.Time // when a client last got a session

	lender      *lender[C]
	holders     []*waiter[C] // those of queue that have a session on another shard
	holderBegan time.Time    // the loan of the last holder that got a session

	failure  error // of the last attempt to open a session
	failures int   // in a row
	retryAt  time.Time

	role   roleState
	totals Totals
}

// take gives out an idle session, or returns nil. It takes the one that was released last, so that the others become
// idle for long if they are not needed.
func (u *userPool[C]) take(prefer *session[C]) *session[C] {
	for len(u.idle) > 0 {
		s := u.idle[len(u.idle)-1]
		if prefer != nil && prefer.user == u && prefer.state == idle {
			s = prefer
		}
		if !u.pool.reusable(s) {
			u.close(s)
			continue
		}
		u.leaveIdle(s)
		s.state, s.since = inUse, u.pool.now()
		u.servedAt = s.since
		u.totals.Served++
		return s
	}
	return nil
}

// best returns prefer, unless another idle session fits and that one does not.
func (u *userPool[C]) best(prefer *session[C], fits func(C) bool) *session[C] {
	if fits == nil || prefer != nil && prefer.user == u && prefer.state == idle && fits(prefer.conn) {
		return prefer
	}
	for _, s := range slices.Backward(u.idle) {
		if fits(s.conn) {
			return s
		}
	}
	return prefer
}

func (u *userPool[C]) leaveIdle(s *session[C]) {
	i := slices.Index(u.idle, s)
	u.idle = slices.Delete(u.idle, i, i+1)
}

func (u *userPool[C]) release(s *session[C]) {
	pool, now := u.pool, u.pool.now()
	s.endLoan()
	s.state, s.since = idle, now
	u.idle = append(u.idle, s)
	switch {
	case pool.closes(s, now):
		u.close(s)
	case u.queue.Len() == 0 && pool.grant.Linger > 0:
		pool.balanceBy(now.Add(pool.grant.Linger))
	}
	u.lender.scheduleServe()
}

func (u *userPool[C]) close(s *session[C]) {
	u.markClosing(s)
	s.conn.Close()
}

func (u *userPool[C]) markClosing(s *session[C]) {
	if s.state == idle {
		u.leaveIdle(s)
	}
	s.endLoan()
	s.state, s.since = closing, u.pool.now()
	s.server.NoteClosed()
	u.pool.live--
}

func (u *userPool[C]) forget(s *session[C]) {
	if s.state == idle {
		u.leaveIdle(s)
	}
	if s.state != closing {
		u.pool.live--
	}
	s.endLoan()
	s.state = closing
	s.server.NoteClosed()
	u.sessions = slices.DeleteFunc(u.sessions, func(other *session[C]) bool { return other == s })
	u.pool.scheduleBalance()
}

// wait implements Borrower.Acquire.
func (u *userPool[C]) wait(b *Borrower[C], done func(C, error)) (cancel func()) {
	pool := u.pool
	w := &waiter[C]{borrower: b, user: u, since: pool.now(), done: done}
	if pool.waiting >= pool.pools.cfg.QueueLimit && !b.isHolder() { // holders are no more than sessions
		u.totals.Refused++
		pool.pools.deps.Loop.Submit(func() {
			var none C
			w.finish(none, fmt.Errorf("shard %s: %d SQL clients wait for a connection already: %w",
				pool.name, pool.pools.cfg.QueueLimit, shard.ErrOverloaded))
		})
		return func() { w.done = nil }
	}
	u.backlog.advance(w.since, u.queue.Len() > 0)
	w.place = u.queue.PushBack(w)
	if b.isHolder() {
		u.holders = append(u.holders, w)
	}
	pool.waiting++
	switch {
	case u.queue.Len() > 1:
	case u.shared == 0:
		pool.scheduleBalance()
	default:
		pool.balanceBy(w.since.Add(min(busyTick, patience(pool.pools.cfg.QueryWait))))
	}
	u.lender.scheduleServe()
	return func() {
		if w.done != nil {
			u.dequeue(w.place).done = nil
		}
	}
}

func (w *waiter[C]) finish(c C, err error) {
	if done := w.done; done != nil {
		w.done = nil
		done(c, err)
	}
}

func (u *userPool[C]) dequeue(place *list.Element) *waiter[C] {
	u.backlog.advance(u.pool.now(), true)
	w := u.queue.Remove(place).(*waiter[C])
	u.holders = slices.DeleteFunc(u.holders, func(holder *waiter[C]) bool { return holder == w })
	u.pool.waiting--
	return w
}

// oldest returns when the first of the waiting clients arrived. There must be one.
func (u *userPool[C]) oldest() time.Time { return u.front().since }

func (u *userPool[C]) front() *waiter[C] { return u.queue.Front().Value.(*waiter[C]) }

func (u *userPool[C]) couldServe() bool { return u.queue.Len() > 0 && len(u.idle) > 0 }

// maxReserve is how many idle sessions newcomers leave at most.
func (u *userPool[C]) maxReserve() int { return max(len(u.sessions)/2, 1) }

// refuse fails the clients that wait at present and arrived no later than until. A client that asks again at once
// joins the queue behind them.
func (u *userPool[C]) refuse(until time.Time, err error) {
	var none C
	for n := u.queue.Len(); n > 0 && u.queue.Len() > 0 && !u.oldest().After(until); n-- {
		u.totals.Refused++
		u.dequeue(u.queue.Front()).finish(none, err)
	}
}

// refuseLate fails the clients whose time is up.
func (u *userPool[C]) refuseLate(now time.Time) {
	wait := u.pool.pools.cfg.QueryWait
	until := now.Add(-patience(wait))
	if u.queue.Len() == 0 || u.oldest().After(until) {
		return
	}
	cause := ""
	if u.failure != nil {
		cause = " (the last attempt to open one: " + shard.Cause(u.failure) + ")"
	}
	u.refuse(until, fmt.Errorf("shard %s: no connection became free within query_wait (%v)%s: %w",
		u.pool.name, wait, cause, shard.ErrOverloaded))
}
