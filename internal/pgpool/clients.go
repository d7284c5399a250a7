package pgpool

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"ringside/shard"
)

const (
	// A sidecar takes its next census early: after censusSoon while a slot is due to it, for at most handOverTime, and
	// after censusLater while its SQL clients have no session to share.
	censusSoon   = 40 * time.Millisecond
	censusLater  = 150 * time.Millisecond
	handOverTime = time.Second
	// claimLife is the longest time between the censuses of a sidecar that has client sessions, however seldom the
	// Monitor would probe. They show the other sidecars that this one runs, and this one that the server does.
	claimLife = time.Second
)

// Usage describes a sidecar's client sessions on one server.
type Usage struct {
	Held   int // sessions, with those that are being opened or closed
	Pinned int // those of them that one client has had for so long that it may never release them
	Wanted int // how many sessions the clients have use for, the pinned ones included
}

// Allowance says how many client sessions a sidecar may have. The zero value allows none.
type Allowance struct {
	Open int // it may open a session while it holds fewer
	Keep int // it must close released sessions while it has more
	// Denied says that the sidecar wants more sessions than it gets.
	Denied bool
	// Yield says that a sidecar with fewer sessions is denied, so a pinned session must be closed when it is released.
	Yield bool
	// Evict is the last of the slots that must be given up even if they are in use: a sidecar is starving for them.
	Evict int
	// Server identifies the server process and the database; empty while it is unknown. A session with another
	// ClientSession.Server does not lead to this shard.
	Server string
}

// Clients is the class of a Pool's budget that belongs to SQL clients. It opens their sessions and says how many there
// may be. Its one user, the SQL endpoint, keeps the sessions. It is safe for concurrent use.
type Clients struct {
	pool           *Pool
	connectTimeout time.Duration // for one host
	owner          int           // see LockOwner
	generation     atomic.Uint64 // rises when the open sessions should not be used again

	mu        sync.Mutex
	dsn       string
	sidecars  int // by gossip
	usage     Usage
	usageAge  time.Time // when usage.Held last changed, or the first session was wanted
	notify    func()
	verdict   verdict
	verdictAt time.Time // before its census began
	dueSince  time.Time // since when a slot is due to this sidecar that is not free; zero if none is
}

// Clients returns the pool's class for SQL clients. It costs nothing until it is used.
func (p *Pool) Clients() *Clients { return &p.clients }

// SetDSN says how to reach the server without a transaction pooler.
func (c *Clients) SetDSN(dsn string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dsn != dsn {
		c.dsn = dsn
		c.generation.Add(1)
	}
}

// SetSidecars sets the number of live sidecars, this one included.
func (c *Clients) SetSidecars(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sidecars = n
}

// Reusable reports whether s may be given to another client. It may not if the server has been down or has got another
// DSN since s was opened, or if the budget has its slot no more. It takes no lock.
func (c *Clients) Reusable(s *ClientSession) bool {
	return s.source == c && s.generation == c.generation.Load() && s.Slot <= c.pool.slots.count()
}

// LostSlot reports whether the last census has found s without its slot. A function or a trigger may have released it.
func (c *Clients) LostSlot(s *ClientSession) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.verdict.slots != nil && c.verdictAt.After(s.opened) && c.verdict.slots[s.Slot] != s.backend
}

// LastCensus returns when the last census that the server has answered began.
func (c *Clients) LastCensus() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.verdictAt
}

// Report tells the other sidecars of u, and returns the latest allowance. notify is called on another goroutine when
// that has changed, and must not block. The caller must report several times a second until u is zero.
//
// With an error, no client should wait. It is the one given to Pool.Refuse, or wraps shard.ErrOverloaded if the budget
// has no room for any client session. Report does not block.
func (c *Clients) Report(u Usage, notify func()) (Allowance, error) {
	now, refusal := time.Now(), c.pool.Refusal()
	c.mu.Lock()
	defer c.mu.Unlock()
	if u.Held == 0 && c.usage.Wanted == 0 {
		c.usageAge = now
	}
	c.usage, c.notify = u, notify
	if refusal != nil {
		return Allowance{}, refusal
	}
	pause, early := c.verdict.nextCensus(u, now.Sub(c.dueSince))
	if age := now.Sub(c.verdictAt); early && age >= pause || u.Held > 0 && age >= claimLife {
		c.pool.cfg.WakeMonitor()
	}
	return c.verdict.Allowance, c.checkBudget()
}

// nextCensus decides whether u calls for a census ahead of the Monitor's schedule, and how long after the one that gave
// v. due is how long a slot has been due.
func (v verdict) nextCensus(u Usage, due time.Duration) (pause time.Duration, early bool) {
	switch {
	case u.Wanted <= u.Held || u.Held < v.Open:
		return 0, false
	case !v.Denied && v.Open >= v.target:
		return 0, true // the census has not seen this demand
	case v.Open < v.target && due < handOverTime:
		return censusSoon, true
	}
	return censusLater, u.Held == u.Pinned
}

// checkBudget returns an error if the budget leaves no slot to SQL clients. The caller holds c.mu.
func (c *Clients) checkBudget() error {
	p := c.pool
	budget, sidecars, pooled := p.Budget(), max(c.sidecars, c.verdict.sidecars, 1), p.slots.behindPooler.Load()
	if clientSlots(Slots(budget), sidecars, pooled) > 0 {
		return nil
	}
	enough := budget
	for clientSlots(Slots(enough), sidecars, pooled) == 0 {
		enough++
	}
	return fmt.Errorf("shard %s: a budget of %d connections leaves none for SQL clients, since each sidecar (there "+
		"are %d) needs one of its own: raise it to at least %d (ringside shard set %s --max-connections N): %w",
		p.cfg.Name, budget, sidecars, enough, p.cfg.Name, shard.ErrOverloaded)
}

// claim returns what this sidecar tells the others, given what it has told them last, and the number of sidecars.
func (c *Clients) claim(previous Usage, now time.Time) (own claim, sidecars int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.usage.Held != previous.Held {
		c.usageAge = now
	}
	if c.usage != (Usage{}) {
		own = claim{Usage: c.usage, age: now.Sub(c.usageAge), owner: c.owner}
	}
	return own, max(c.sidecars, 1)
}

// decided publishes the result of a census.
func (c *Clients) decided(v verdict, now time.Time) {
	c.mu.Lock()
	was, notify := c.verdict, c.notify
	if was.Server != v.Server {
		c.generation.Add(1)
	}
	if was.Open >= was.target || was.Open != v.Open {
		c.dueSince = now
	}
	c.verdict, c.verdictAt = v, now
	c.mu.Unlock()
	if notify != nil && was.Allowance != v.Allowance {
		notify()
	}
}

// holders returns the processes that have had a slot lately; nil while no sidecar has SQL clients.
func (c *Clients) holders() []uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.verdict.holders
}

// suspend allows no new session until the next census.
func (c *Clients) suspend() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.verdict.Open = 0
}

// invalidate makes the open sessions unfit for reuse, and allows no new one until the next census.
func (c *Clients) invalidate() {
	c.generation.Add(1)
	c.suspend()
}
