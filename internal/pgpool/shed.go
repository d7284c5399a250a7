package pgpool

import (
	"fmt"
	"time"

	"ringside/shard"
)

// Refuse makes every class but Control fail at once with err, also the callers that are waiting, until Resume.
// Clients.Report returns err meanwhile.
func (p *Pool) Refuse(err error) {
	p.admission.refuse(err)
	p.clients.invalidate()
}

// Resume ends Refuse.
func (p *Pool) Resume() { p.admission.resume() }

// Refusal returns the error that was given to Refuse, or nil if the pool does not refuse.
func (p *Pool) Refusal() error { return p.admission.refusing() }

// ShedIfFull sheds a Request that would find the queue full: it counts it and returns its error. Otherwise it returns
// nil. It takes no lock, so it sees the queue as it was a moment ago.
func (p *Pool) ShedIfFull() error { return p.admission.shedIfFull() }

// ShedFull counts a request that found the caller's own queue full, and returns the error for it.
func (p *Pool) ShedFull() error {
	a := p.admission
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.shedFullLocked()
}

// ShedLate counts n requests that have waited too long in the caller's own queue, and returns the error for them.
func (p *Pool) ShedLate(n int) error {
	a := p.admission
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.shedLateLocked(n)
}

// ShedBackground counts Background work that gave way to the caller's own queue, and returns the error for it.
func (p *Pool) ShedBackground() error {
	a := p.admission
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.shedBackgroundLocked()
}

// isFull reports whether no more requests may wait. The caller holds a.mu.
func (a *admission) isFull() bool {
	limit := a.maxQueue
	if a.pace.overload.Active(time.Now()) {
		limit = queueBound(a.pace.interval, a.maxWait, a.capacity, a.maxQueue)
	}
	return a.queue.Len() >= limit
}

// publishFull must follow every change of the queue or its pace. The caller holds a.mu.
func (a *admission) publishFull() { a.full.Store(a.queue.Len() > 0 && a.isFull()) }

func (a *admission) shedIfFull() error {
	if !a.full.Load() {
		return nil
	}
	a.shedEarly.Add(1)
	a.shedEarlyAt.Store(time.Now().UnixNano())
	return a.errFull
}

func (a *admission) shedFullLocked() error {
	a.counts.ShedFull++
	a.counts.LastShed = time.Now()
	return a.errFull
}

func (a *admission) shedLateLocked(n int) error {
	if n > 0 {
		a.counts.ShedLate += uint64(n)
		a.counts.LastShed = time.Now()
	}
	return fmt.Errorf("shard %s: waited %v for a connection: %w", a.name, a.maxWait, shard.ErrOverloaded)
}

func (a *admission) shedBackgroundLocked() error {
	a.counts.BackgroundShed++
	return fmt.Errorf("shard %s: its sessions are for requests now: %w", a.name, shard.ErrOverloaded)
}
