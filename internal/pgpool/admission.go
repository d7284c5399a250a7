package pgpool

import (
	"container/list"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"ringside/shard"
)

// admission is a semaphore of permits with a bounded FIFO queue. pgxpool's own queue behind it has neither a bound nor
// a deadline, and stays empty because there are no more permits than sessions.
//
// Under overload, a request that would wait too long at the queue's present pace is shed on arrival. That costs
// nothing, and its client is told at once.
//
// Invariants, under mu:
//   - inUse counts the permits that have been granted and not returned.
//   - A waiter is either in the queue or has been sent its result.
//   - No Request or Batch waits while refusal is set.
type admission struct {
	name     string
	maxQueue int
	maxWait  time.Duration
	errFull  error

	// For shedIfFull, which does not take mu.
	full        atomic.Bool
	shedEarly   atomic.Uint64
	shedEarlyAt atomic.Int64 // Unix nanoseconds

	mu        sync.Mutex
	pace      pace
	growth    growth
	capacity  int
	inUse     int
	heldUntil time.Time // counts.Held is up to date until then
	queue     list.List // of *waiter, the next one in front
	refusal   error     // if not nil, every class but Control fails with it
	counts    Counts
}

type waiter struct {
	class  Class
	since  time.Time
	turn   time.Time  // orders the queue; zero for a waiter that was put in front
	result chan error // buffered, receives one value: nil grants the permit
}

func newAdmission(name string, maxQueue int, maxWait time.Duration, capacity int) *admission {
	const full = "shard %s: the queue is full: no more requests are taken than can be served within %v: %w"
	return &admission{
		name: name, maxQueue: maxQueue, maxWait: maxWait, capacity: capacity,
		errFull: fmt.Errorf(full, name, maxWait, shard.ErrOverloaded),
	}
}

// enter waits for a permit, which the caller must return with leave or withdraw. The error is shard.ErrOverloaded, the
// refusal, or the context's.
func (a *admission) enter(ctx context.Context, c Class) error {
	a.mu.Lock()
	switch {
	case c != Control && a.refusal != nil:
		defer a.mu.Unlock()
		return a.refusal
	case c == Background:
		defer a.mu.Unlock()
		if !admitsBackground(a.inUse, a.capacity, a.queue.Len()) || !a.grant(Background, 0) {
			return a.shedBackgroundLocked()
		}
		a.counts.BackgroundServed++
		return nil
	case (c == Control || a.queue.Len() == 0) && a.grant(c, 0):
		a.counts.Served++
		a.mu.Unlock()
		return nil
	case c == Request && a.isFull():
		defer a.mu.Unlock()
		return a.shedFullLocked()
	}
	return a.wait(ctx, &waiter{class: c, since: time.Now()}, c == Control)
}

// reenter is enter for a caller that has withdrawn. It goes to the head of the queue, and its wait counts from its
// first arrival.
func (a *admission) reenter(ctx context.Context, c Class, arrived time.Time) error {
	a.mu.Lock()
	switch {
	case c != Control && a.refusal != nil:
		defer a.mu.Unlock()
		return a.refusal
	case c == Background:
		defer a.mu.Unlock()
		return a.shedBackgroundLocked()
	case ctx.Err() != nil: // a Batch may have used up its time before it arrived here
		a.mu.Unlock()
		return ctx.Err()
	case c.servesClients() && time.Since(arrived) >= a.maxWait:
		defer a.mu.Unlock()
		return a.shedLateLocked(1)
	case c == Control && time.Since(arrived) >= controlWait:
		a.mu.Unlock()
		return a.controlTimedOut()
	case a.grant(c, time.Since(arrived)):
		a.counts.Served++
		a.mu.Unlock()
		return nil
	}
	return a.wait(ctx, &waiter{class: c, since: arrived}, true)
}

// wait queues w and blocks until it has a result. The caller holds a.mu, and wait unlocks it.
func (a *admission) wait(ctx context.Context, w *waiter, inFront bool) error {
	w.result = make(chan error, 1)
	now := time.Now()
	if a.queue.Len() == 0 {
		a.pace.started(now)
	}
	a.growth.enqueued(now, w.class)
	var place *list.Element
	if inFront {
		place = a.queue.PushFront(w)
	} else {
		place = a.insertByArrival(ctx, w)
	}
	a.publishFull()
	a.scheduleGrowth(now)
	a.mu.Unlock()

	limit := a.maxWait
	if w.class == Control {
		limit = controlWait
	}
	timer := time.NewTimer(limit - time.Since(w.since))
	defer timer.Stop()
	select {
	case err := <-w.result:
		return err
	case <-timer.C:
		return a.abandon(place, w, nil)
	case <-ctx.Done():
		return a.abandon(place, w, ctx.Err())
	}
}

// insertByArrival queues w behind the waiters that arrived before it. A Batch arrived when its first client did: at the
// tail of the queue it would time out before every Request ahead of it. The caller holds a.mu.
func (a *admission) insertByArrival(ctx context.Context, w *waiter) *list.Element {
	w.turn = w.since
	if end, ok := ctx.Deadline(); ok && w.class == Batch && end.Sub(w.since) < a.maxWait {
		w.turn = end.Add(-a.maxWait)
	}
	for e := a.queue.Back(); e != nil; e = e.Prev() {
		if !e.Value.(*waiter).turn.After(w.turn) {
			return a.queue.InsertAfter(w, e)
		}
	}
	return a.queue.PushFront(w)
}

// abandon takes a waiter out of the queue. cancelled is its context's error, or nil if its wait has timed out. It
// can race with a grant:
//
//  1. The waiter's timer or context fires.
//  2. admitNext takes a.mu first, and grants the waiter a permit.
//  3. abandon finds the grant. A waiter that timed out keeps the permit; a cancelled one passes it on.
func (a *admission) abandon(place *list.Element, w *waiter, cancelled error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	select {
	case err := <-w.result:
		if err == nil && cancelled != nil {
			a.addInUse(-1)
			a.admitNext()
			return cancelled
		}
		return err
	default:
	}
	a.growth.dequeued(time.Now(), w.class)
	a.queue.Remove(place)
	defer a.publishFull()
	if cancelled != nil {
		return cancelled
	}
	if w.class == Control {
		return a.controlTimedOut()
	}
	a.pace.timedOut(time.Now(), a.maxWait)
	return a.shedLateLocked(1)
}

// controlTimedOut does not wrap errNoSlot, which the Monitor's owner would take for an answer of the server.
func (a *admission) controlTimedOut() error {
	return fmt.Errorf("shard %s: no session within %v: %w", a.name, controlWait, shard.ErrOverloaded)
}

// leave returns a permit.
func (a *admission) leave() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.addInUse(-1)
	a.admitNext()
}

// withdraw returns a permit for which there was no session, so that its holder does not count as served.
func (a *admission) withdraw(c Class) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.addInUse(-1)
	if c == Background {
		a.counts.BackgroundServed--
	} else {
		a.counts.Served--
	}
	a.admitNext()
}

// admitNext grants permits to the head of the queue for as long as it can. The caller holds a.mu.
func (a *admission) admitNext() {
	now := time.Now()
	a.growth.advance(now)
	defer a.scheduleGrowth(now)
	for a.inUse < a.capacity && a.queue.Len() > 0 {
		w := a.queue.Front().Value.(*waiter)
		if !a.grant(w.class, now.Sub(w.since)) {
			return
		}
		a.growth.dequeued(now, w.class)
		a.queue.Remove(a.queue.Front())
		a.counts.Served++
		a.pace.admitted(now, now.Sub(w.since), a.maxWait)
		w.result <- nil
		a.publishFull()
	}
}

// addInUse changes the number of permits in use. The caller holds a.mu.
func (a *admission) addInUse(n int) {
	now := time.Now()
	a.counts.Held += time.Duration(a.inUse) * now.Sub(a.heldUntil)
	a.heldUntil = now
	a.inUse += n
}

// resize changes the number of permits. Those that are in use stay valid.
func (a *admission) resize(capacity int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.capacity = capacity
	a.admitNext()
	a.publishFull()
}

// refuse makes every class but Control fail with err, also the callers that are waiting, until resume.
func (a *admission) refuse(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.refusal = err
	for e := a.queue.Front(); e != nil; {
		next := e.Next()
		if w := e.Value.(*waiter); w.class.servesClients() {
			a.growth.dequeued(time.Now(), w.class)
			a.queue.Remove(e)
			w.result <- err
		}
		e = next
	}
	a.publishFull()
}

func (a *admission) resume() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.refusal = nil
}

func (a *admission) refusing() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.refusal
}
