package sqlpool

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringside/internal/pgpool"
)

// No reserve prevents every cycle, since nothing tells what a transaction will do:
//
//  1. A locks a row on s1.
//  2. Other transactions take all sessions on s2, and then wait for that row.
//  3. A asks for a session on s2.
//
// No server sees A's wait. So the pools look for such cycles, and fail one of the clients that wait for a session.

// DeadlockError ends the wait of a client that is part of a cycle.
type DeadlockError struct {
	Shard string
	// Certain is false if the cycle seems to lead through another sidecar or event loop, or if a transaction outside it
	// could still free a session.
	Certain bool
}

func (e *DeadlockError) Error() string {
	if e.Certain {
		return "deadlock detected: the transaction needs a connection to shard " + e.Shard +
			", and the transactions that have those wait for it"
	}
	return "deadlock suspected: the transaction needs a connection to shard " + e.Shard +
		", where none becomes free, and other transactions wait for it"
}

// detector finds the cycles that have a wait for a session of this event loop.
type detector[C Conn] struct {
	pools   *Pools[C]
	reading bool
	readAt  time.Time
}

// stuckFor is how long w has waited without its pool serving anybody.
func (w *waiter[C]) stuckFor(now time.Time) time.Duration {
	return min(now.Sub(w.since), now.Sub(w.user.servedAt))
}

// watch reads the shards' waits for locks from time to time, while a holder is stuck in u's queue.
func (d *detector[C]) watch(u *userPool[C], now time.Time) {
	p := d.pools
	limit := standstill(p.cfg.QueryWait)
	if d.reading || len(u.holders) == 0 || now.Sub(d.readAt) < limit/4 || !d.worthReading(u.holders[0], now) {
		return
	}
	sources := map[string]*pgpool.Clients{}
	for name, pool := range p.shards {
		if pool.source != nil && pool.live > 0 {
			sources[name] = pool.source
		}
	}
	d.reading = true
	p.goroutines.Go(func() {
		ctx, cancel := context.WithTimeout(p.ctx, limit)
		defer cancel()
		locks := readLockWaits(ctx, sources)
		p.deps.Loop.Submit(func() {
			d.reading, d.readAt = false, p.deps.Loop.Now()
			d.resolve(newWaitGraph(p, locks, now), d.readAt)
		})
	})
}

// worthReading reports whether the shards' waits could end that of w. While sidecars take turns, each reading opens a
// session, and so competes with w for the connect permit.
func (d *detector[C]) worthReading(w *waiter[C], now time.Time) bool {
	u, limit := w.user, standstill(d.pools.cfg.QueryWait)
	switch {
	case u.pool.opening == u && !u.pool.grant.Denied: // the budget has room, for all that is known
		return false
	case len(u.sessions) == 0: // a cycle would lead through another sidecar
		return w.stuckFor(now) >= 2*limit
	}
	return w.stuckFor(now) >= limit/4
}

func readLockWaits(ctx context.Context, sources map[string]*pgpool.Clients) map[string][]pgpool.LockWait {
	locks := map[string][]pgpool.LockWait{}
	var mu sync.Mutex
	var readers sync.WaitGroup
	for name, source := range sources {
		readers.Go(func() {
			waits, _ := source.LockWaits(ctx) // without them, query_wait ends a cycle through this shard's locks
			mu.Lock()
			defer mu.Unlock()
			locks[name] = waits
		})
	}
	readers.Wait()
	return locks
}

// resolve has the owners of wanted locks served first, and fails at most one client. That is the one of a cycle that
// would be served last, so that its sessions go to those for which the others wait.
func (d *detector[C]) resolve(g *waitGraph[C], now time.Time) {
	for _, b := range g.blockers {
		b.blocks = true
	}
	var victim *waiter[C]
	var certain bool
	for _, w := range g.stuck {
		cycle, closed := g.search(w.borrower)
		due := cycle && (closed || w.stuckFor(now) >= d.suspicionDelay(w))
		if due && (victim == nil || victim.borrower.precedes(w.borrower)) {
			victim, certain = w, closed
		}
	}
	if victim == nil {
		return
	}
	u := victim.user
	if !certain && u.lender.isRecent(u.lender.deadlockAt) { // the last victim may be about to roll back
		return
	}
	u.lender.caution.raise(now)
	u.lender.deadlockAt = now
	u.totals.Refused++
	var none C
	u.dequeue(victim.place).finish(none, &DeadlockError{Shard: u.pool.name, Certain: certain})
}

// suspicionDelay is how long w waits in a cycle that is not certain. It depends on the order in which w takes its
// shards, so that two sidecars do not both fail their side of one cycle.
func (d *detector[C]) suspicionDelay(w *waiter[C]) time.Duration {
	limit := standstill(d.pools.cfg.QueryWait)
	if slices.ContainsFunc(w.borrower.sessions, func(s *session[C]) bool { return s.user.pool.name > w.user.pool.name }) {
		return 2 * limit
	}
	return 3 * limit
}
