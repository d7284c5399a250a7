package pgpool

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ringside/shard"
)

// Clients is the class of a Pool's budget that belongs to SQL clients. It knows how to reach the server, and hands what
// the probes find to its Claimants. Its one user, the SQL endpoint, keeps the sessions. It is safe for concurrent use.
type Clients struct {
	pool           *Pool
	connectTimeout time.Duration // for one host
	generation     atomic.Uint64 // rises when the open sessions should not be used again
	inOptions      atomic.Bool   // see clientDialer
	replicas       []Replica

	defaultsChangedAt atomic.Pointer[time.Time] // see OutdateDefaults; nil: never

	mu           sync.Mutex
	dsn          string
	server       string    // see Grant.Server
	identifiedAt time.Time // when a probe last found server; zero after a failure that puts it in doubt
	probedAt     time.Time
	obstacle     error                  // see SetObstacle
	claimants    map[*Claimant]struct{} // those that have or want sessions
	used         bool                   // there has been one
	stalledAt    time.Time              // see Usage.Stalled
	sessions     map[int]*ClientSession // by slot; a closed one stays until a probe has missed its mark
	released     *soleClaimant          // nil until it is needed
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

// SetObstacle says why probes will fail until an operator acts, or with nil that they may succeed. Clients that would
// wait for a probe get that error at once.
func (c *Clients) SetObstacle(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.obstacle = err
}

// Reusable reports whether s may be given to another client. It may not if the server has been down or has got another
// DSN since s was opened, or if s has its slot no more. It takes no lock.
func (c *Clients) Reusable(s *ClientSession) bool {
	return s.source == c && s.generation == c.generation.Load() && s.Slot <= c.pool.slots.count() && !s.retired.Load()
}

// LastProbe returns when the server has last answered a probe.
func (c *Clients) LastProbe() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.probedAt
}

// FairSlots returns this sidecar's part of the client slots, if all that have the SQL port want theirs.
func (c *Clients) FairSlots() int { return c.division().fair() }

func (c *Clients) division() division {
	return division{slots: c.pool.clientSlots(), sidecars: c.pool.fleet().SQL}
}

// identified reports whether the probes have lately shown which server is the shard. The DSN of the clients may still
// lead to a former primary. The caller holds c.mu.
func (c *Clients) identified(now time.Time) bool {
	life := 2 * holderProbe
	if c.pool.TakesTurns() {
		life += 2 * restingProbe
	}
	return now.Sub(c.identifiedAt) < life
}

// checkBudget returns an error if the budget has no client slot, which does not depend on the number of sidecars.
func (c *Clients) checkBudget() error {
	p := c.pool
	if p.clientSlots() > 0 {
		return nil
	}
	enough := p.Budget()
	for ClientSlots(enough, 1, false) == 0 {
		enough++
	}
	return fmt.Errorf("shard %s: a budget of %d connections leaves none for SQL clients: raise it to at least %d "+
		"(ringside shard set %s --max-connections N): %w", p.cfg.Name, p.Budget(), enough, p.cfg.Name, shard.ErrOverloaded)
}

// enrol follows a change of k's usage. The caller holds c.mu.
func (c *Clients) enrol(k *Claimant, now time.Time) {
	if k.claim.Usage == (Usage{}) {
		delete(c.claimants, k)
		return
	}
	if c.claimants[k], c.used = struct{}{}, true; k.claim.Stalled {
		c.stalledAt = now
	}
}

// register records a new session. An older one with its slot is closed or has lost it. The caller holds c.mu.
func (c *Clients) register(s *ClientSession) {
	if older := c.sessions[s.Slot]; older != nil {
		older.retired.Store(true)
	}
	c.sessions[s.Slot] = s
}

// registered returns the sessions that may be open.
func (c *Clients) registered() []*ClientSession {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.sessions))
}

// retire has s closed as soon as no client uses it.
func (c *Clients) retire(s *ClientSession) {
	s.retired.Store(true)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sessions[s.Slot] == s {
		delete(c.sessions, s.Slot)
	}
}

// interest is what the SQL clients of a sidecar need of a probe.
type interest struct {
	used   bool // there have been some
	active bool // they have or want sessions
	denied bool // they want more than they get, and a slot could become free
}

func (c *Clients) interest() interest {
	c.mu.Lock()
	defer c.mu.Unlock()
	i, d := interest{used: c.used, active: len(c.claimants) > 0}, c.division()
	for k := range c.claimants {
		i.denied = i.denied || k.claim.denied(d) && k.claim.Held < d.slots
	}
	return i
}

// probed publishes what a probe has found. server is empty if it has not asked.
func (c *Clients) probed(server string, found demand) {
	now := time.Now()
	var changed []*Claimant
	c.mu.Lock()
	before := make(map[*Claimant]Grant, len(c.claimants))
	for k := range c.claimants {
		before[k] = k.grant(now)
	}
	if c.probedAt = now; server != "" {
		if server != c.server {
			c.generation.Add(1)
		}
		c.server, c.identifiedAt = server, now
	}
	for k, was := range before {
		if k.claim.observe(found, c.division(), now); k.grant(now) != was {
			changed = append(changed, k)
		}
	}
	c.mu.Unlock()
	for _, k := range changed {
		k.notify()
	}
}

// lastStall returns when a client last reported Usage.Stalled.
func (c *Clients) lastStall() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stalledAt
}

// invalidate makes the open sessions unfit for reuse, and allows no new one until the next probe.
func (c *Clients) invalidate() {
	c.generation.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.identifiedAt = time.Time{}
}
