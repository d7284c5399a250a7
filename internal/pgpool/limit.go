package pgpool

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	noCeiling = -1
	// ceilingLife is how long, on average, a pool that was denied a slot makes do with the sessions that it has.
	ceilingLife = 500 * time.Millisecond
	// pooledLimit is the least limit behind a transaction pooler, where a session costs the server nothing: one for the
	// Monitor, and enough for the callers that a slow statement does not hold up all of them. It is small because the
	// pooler's queue sheds nothing.
	pooledLimit = 4
)

// limiter holds the two bounds on a pool's size. The limit is this sidecar's share of the budget, as gossip estimates
// it. The ceiling is a lower, temporary bound after the server has denied a slot.
//
// With a limit of 2 or more, one session is set aside for the Monitor, so that a full queue cannot delay its probes.
type limiter struct {
	share   atomic.Int32 // as given to SetShare
	beside  atomic.Int32 // the share of the slots that client sessions leave; 0 while there are none
	limit   atomic.Int32 // the result of limitOf
	surplus atomic.Int32 // sessions to close: the next ones that are released

	resizing sync.Mutex // serializes changes of the size; taken before mu and admission.mu

	mu           sync.Mutex
	ceiling      int // on permits, or noCeiling
	ceilingUntil time.Time
	deniedAt     time.Time // when a slot was last denied
}

// SetShare sets how many sessions the pool may hold, the Monitor's included. n is a result of Share: below 1, the pool
// may hold one session and takes turns with other sidecars. Idle sessions beyond the limit are closed at once, and
// those in use when they are released.
func (p *Pool) SetShare(n int) {
	p.limiter.resizing.Lock()
	defer p.limiter.resizing.Unlock()
	p.limiter.share.Store(int32(n))
	p.applyLimit()
}

// SetBudget sets how many sessions all sidecars together may have on the server. No caller fails because of it: a
// session whose slot is beyond the new budget is closed when it is idle.
func (p *Pool) SetBudget(n int) {
	p.limiter.resizing.Lock()
	defer p.limiter.resizing.Unlock()
	if was := p.slots.budget.Swap(int32(n)); n < int(was) {
		p.closeIdle(p.slots.abolished)
	}
	p.applyLimit()
}

// leaveToClients bounds the share by n, or ends that if n is 0.
func (p *Pool) leaveToClients(n int) {
	if p.limiter.beside.Swap(int32(n)) == int32(n) {
		return
	}
	p.limiter.resizing.Lock()
	defer p.limiter.resizing.Unlock()
	p.applyLimit()
}

// effectiveShare is the share after client sessions have got theirs.
func (l *limiter) effectiveShare() int {
	share, beside := int(l.share.Load()), int(l.beside.Load())
	if beside == 0 {
		return share
	}
	return min(share, beside)
}

// Budget returns what SetBudget has set.
func (p *Pool) Budget() int { return int(p.slots.budget.Load()) }

// setPooled records whether the DSN leads to a transaction pooler.
func (p *Pool) setPooled(pooled bool) {
	if p.slots.behindPooler.Swap(pooled) == pooled {
		return
	}
	if pooled {
		p.cfg.Log.Info("the dsn leads to a transaction pooler, whose pool size is the budget", "shard", p.cfg.Name)
	}
	p.limiter.resizing.Lock()
	defer p.limiter.resizing.Unlock()
	p.applyLimit()
}

// limitOf decides how many sessions a pool may hold. share is a result of Share.
func limitOf(share, slots int, pooled bool) int {
	if pooled {
		return max(min(share, slots), pooledLimit)
	}
	return min(max(share, 1), slots)
}

// applyLimit follows a change of the inputs of limitOf. The caller holds limiter.resizing.
func (p *Pool) applyLimit() {
	limit := int32(limitOf(p.limiter.effectiveShare(), p.slots.count(), p.slots.behindPooler.Load()))
	if p.limiter.limit.Swap(limit) == limit {
		return
	}
	p.resizeAdmission()
	p.closeSessions(p.overLimit())
	if !p.rest.relayed.Load() {
		p.cfg.WakeMonitor() // it may have gained or lost the right to a session of its own
	}
}

// Limit is how many sessions the pool may hold: at least 1.
func (p *Pool) Limit() int { return int(p.limiter.limit.Load()) }

// overLimit counts the sessions beyond the limit.
func (p *Pool) overLimit() int32 {
	allowed := p.limiter.limit.Load()
	if p.reserved.Load() {
		allowed = max(allowed, 2) // with a limit of 1, the Monitor gives up its session by itself
	}
	return max(p.db.Stat().TotalConns()-allowed, 0)
}

// closeSessions closes n sessions: idle ones, and then the next ones to be released. The caller holds limiter.resizing.
func (p *Pool) closeSessions(n int32) {
	p.limiter.surplus.Store(n)
	if n == 0 {
		return
	}
	p.closeIdle(func(*pgx.Conn) bool { return p.limiter.takeSurplus() })
}

// closeIdle closes the idle sessions for which unwanted is true.
func (p *Pool) closeIdle(unwanted func(*pgx.Conn) bool) {
	for _, c := range p.db.AcquireAllIdle(context.Background()) { // it does not block
		if unwanted(c.Conn()) {
			discard(c)
		}
		c.Release()
	}
}

// takeSurplus reports whether the caller must close its session.
func (l *limiter) takeSurplus() bool {
	for {
		n := l.surplus.Load()
		if n <= 0 {
			return false
		}
		if l.surplus.CompareAndSwap(n, n-1) {
			return true
		}
	}
}

// trim closes sessions that SetShare has missed:
//
//  1. A caller gets a permit.
//  2. SetShare lowers the limit and closes the surplus.
//  3. The caller opens a session, which is beyond the limit.
func (p *Pool) trim() {
	if p.overLimit() == 0 {
		return
	}
	p.limiter.resizing.Lock()
	defer p.limiter.resizing.Unlock()
	p.closeSessions(p.overLimit())
}

// lowerCeiling reacts to a denied slot: for a while, callers share the sessions that are open. If there are none they
// wait, while the Monitor queues for a slot or lends them its own session.
func (p *Pool) lowerCeiling() {
	l := &p.limiter
	l.resizing.Lock()
	defer l.resizing.Unlock()
	usable, life := p.Usable(), ceilingLife/2+rand.N(ceilingLife)
	if usable > 0 && p.fleet().SQL > 0 { // client sessions keep their slots for long
		life = max(life, min(p.backoff.left(time.Now()), fairHold))
	}
	l.mu.Lock()
	l.deniedAt = time.Now()
	l.ceiling, l.ceilingUntil = usable, l.deniedAt.Add(life)
	l.mu.Unlock()
	time.AfterFunc(life, p.raiseCeiling)
	p.resizeAdmission()
	if usable == 0 {
		p.cfg.WakeMonitor()
	}
}

// raiseCeiling removes a ceiling that has expired, and lifts a ceiling of 0 as soon as there is a session.
func (p *Pool) raiseCeiling() {
	l := &p.limiter
	l.resizing.Lock()
	defer l.resizing.Unlock()
	usable := p.Usable()
	l.mu.Lock()
	switch {
	case !time.Now().Before(l.ceilingUntil):
		l.ceiling = noCeiling
	case l.ceiling == 0:
		l.ceiling = usable
	}
	l.mu.Unlock()
	p.resizeAdmission()
}

// deniedRecently reports whether a slot was denied within fairHold.
func (l *limiter) deniedRecently() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.deniedAt) < fairHold
}

// resizeAdmission provides a permit for each session that callers may have. The caller holds limiter.resizing.
func (p *Pool) resizeAdmission() {
	l := &p.limiter
	permits := max(p.Limit()-1, 1)
	l.mu.Lock()
	if l.ceiling != noCeiling {
		permits = min(permits, l.ceiling)
	}
	l.mu.Unlock()
	p.admission.resize(permits)
}
