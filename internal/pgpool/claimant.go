package pgpool

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"ringside/internal/wait"
)

const (
	// holderProbe is the longest time between the probes of a sidecar that keeps client sessions, however seldom the
	// Monitor would probe. They show the other sidecars that this one runs, and this one that others wait.
	holderProbe = 500 * time.Millisecond
	// turnLinger is how long a client session stays idle while sidecars take turns: a few times what opening costs.
	turnLinger = 50 * time.Millisecond
)

// Grant says what a Claimant may do with its sessions. The zero value allows none.
type Grant struct {
	Open bool // it may open another one
	Keep int  // it must close released sessions while it has more
	// Denied says that it wants more sessions than it gets.
	Denied bool
	// Linger is how long a session may stay idle; 0: as long as the Claimant likes.
	Linger time.Duration
	// Server identifies the server process and the database; empty while it is unknown. A session with another
	// ClientSession.Server does not lead to this shard.
	Server string
}

// Claimant competes for client slots on behalf of sessions that are shared, such as those of one event loop. Those of
// one sidecar compete with each other as they do with those of other sidecars. It is safe for concurrent use.
type Claimant struct {
	clients *Clients
	notify  func()
	claim   claim // guarded by clients.mu
}

// NewClaimant returns a Claimant without sessions. notify is called on another goroutine when its grant may have
// changed, and must not block.
func (c *Clients) NewClaimant(notify func()) *Claimant { return &Claimant{clients: c, notify: notify} }

// Report takes the present usage, and returns the grant. The caller must report several times a second until u is
// zero.
//
// With an error, no client should wait. It is the one given to Pool.Refuse or Clients.SetObstacle, or wraps
// shard.ErrOverloaded if the budget has no room for any client session. Report does not block.
func (k *Claimant) Report(u Usage) (Grant, error) {
	c, p, now := k.clients, k.clients.pool, time.Now()
	refusal, takesTurns := p.Refusal(), p.clientsTakeTurns()
	c.mu.Lock()
	defer c.mu.Unlock()
	k.claim.update(u, now)
	c.enrol(k, now)
	if refusal != nil {
		return Grant{}, refusal
	}
	if takesTurns && u.Held > 0 && min(now.Sub(k.claim.holding), now.Sub(c.probedAt)) > 2*holderProbe {
		k.claim.observe(demand{unmet: true}, c.division(), now) // its pool gets no slot, so it cannot see who waits
	}
	if k.needsProbe(now) {
		p.cfg.WakeMonitor()
	}
	a := k.grant(now)
	a.Linger = clientLinger(p.fleet(), p.clientSlots(), takesTurns)
	if c.obstacle != nil && u.Held == 0 && !c.identified(now) {
		return a, c.obstacle
	}
	return a, c.checkBudget()
}

// clientLinger decides Grant.Linger. A sidecar with a client session also has a session of its pool, and probes. That
// costs nothing more while all sidecars with the SQL port poll anyway. In a larger fleet both sessions go at rest.
func clientLinger(f Fleet, clientSlots int, takesTurns bool) time.Duration {
	switch {
	case takesTurns && f.SQL > clientSlots:
		return turnLinger
	case f.SQL > wait.Pollers:
		return restAfter
	}
	return 0
}

// needsProbe decides whether the Monitor should probe ahead of its schedule. The caller holds clients.mu.
func (k *Claimant) needsProbe(now time.Time) bool {
	c, claim := k.clients, &k.claim
	age := now.Sub(c.probedAt)
	switch {
	case claim.Wanted > claim.Held && !c.identified(now):
		return true
	case claim.Held > 0 && min(age, now.Sub(claim.holding)) >= holderProbe:
		return true
	}
	// The waiter may want more, or another sidecar may have yielded too and left a slot free.
	return age >= handOverTime && now.Sub(claim.yieldedAt) < 2*shortTurn && !c.pool.TakesTurns()
}

// grant is called with clients.mu held.
func (k *Claimant) grant(now time.Time) Grant {
	c, d := k.clients, k.clients.division()
	a := Grant{
		Open: c.identified(now) && k.claim.mayOpen(d, now), Keep: d.slots, Denied: k.claim.denied(d), Server: c.server,
	}
	if k.claim.sheds(now) {
		a.Keep = min(k.claim.keep, d.slots)
	}
	return a
}

// Open opens a session in a client slot, under the connect semaphore. The caller should have a Grant for it, and
// opens one session at a time. IsNoSlot holds for the error if the budget or the server is full. A refused login wraps
// a *pgconn.PgError.
func (k *Claimant) Open(ctx context.Context, login Login) (*ClientSession, error) {
	c := k.clients
	c.mu.Lock()
	a := k.claim.begin(c.division(), time.Now())
	c.mu.Unlock()

	s, err := c.open(ctx, login, a)

	c.mu.Lock()
	defer c.mu.Unlock()
	switch now := time.Now(); {
	case err == nil:
		k.claim.granted(s.waited, now)
		c.register(s)
	case errors.Is(err, ErrNoConnectPermit): // the server was not asked
		k.claim.failed(c.division(), now, rand.Float64())
	case isRoleLimit(err): // no denial: the session of another user, closed to make room, would not help
		k.claim.attempt = nil
	case IsNoSlot(err):
		k.claim.refused(c.division(), now, rand.Float64())
	default:
		k.claim.attempt, c.identifiedAt = nil, time.Time{}
		c.pool.cfg.WakeMonitor()
	}
	return s, err
}
