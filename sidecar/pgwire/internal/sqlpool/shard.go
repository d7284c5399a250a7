package sqlpool

import (
	"cmp"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/pgpool"
)

// shardPool is the sessions and queues of all users on one shard.
type shardPool[C Conn] struct {
	pools *Pools[C]
	name  string
	users map[string]*userPool[C]

	live    int          // sessions that are idle or in use
	waiting int          // clients in all queues
	opening *userPool[C] // for which a session is being opened; nil: none is

	liveness liveness

	// As of the last balance.
	source   *pgpool.Clients // nil if the shard is not in the topology
	claimant *pgpool.Claimant
	grant    pgpool.Grant
	taker    *userPool[C] // needs the place of another user's session; nil: none does

	timer         *evloop.Timer // runs balance
	timerAt       time.Time     // zero while the timer is not set
	balanceQueued bool
	balanceTask   func() // made once, so that submitting it allocates nothing
	notify        func() // has balance run; any goroutine
}

func newShardPool[C Conn](pools *Pools[C], name string) *shardPool[C] {
	p := &shardPool[C]{pools: pools, name: name, users: map[string]*userPool[C]{}}
	p.balanceTask = func() { p.balanceQueued = false; p.balance() }
	p.notify = func() { pools.deps.Loop.Submit(p.balanceTask) }
	p.timer = pools.deps.Loop.AfterFunc(calmTick, func() { p.timerAt = time.Time{}; p.balance() })
	return p
}

func (p *shardPool[C]) now() time.Time { return p.pools.deps.Loop.Now() }

func (p *shardPool[C]) user(name string) *userPool[C] {
	u := p.users[name]
	if u == nil {
		u = &userPool[C]{pool: p, name: name, lender: p.pools.lender(name)}
		u.lender.shards = append(u.lender.shards, u)
		p.users[name] = u
	}
	return u
}

func (p *shardPool[C]) serve() {
	for _, u := range p.users {
		u.lender.serve()
	}
}

// scheduleBalance has balance run as a task.
func (p *shardPool[C]) scheduleBalance() {
	if !p.balanceQueued {
		p.balanceQueued = p.pools.deps.Loop.Submit(p.balanceTask)
	}
}

// balanceBy has balance run no later than at.
func (p *shardPool[C]) balanceBy(at time.Time) {
	if p.timerAt.IsZero() || at.Before(p.timerAt) {
		p.timerAt = at
		p.timer.Reset(at.Sub(p.now()))
	}
}

// reusable reports whether s may be given to a client.
func (p *shardPool[C]) reusable(s *session[C]) bool {
	return p.source != nil && p.source.Reusable(s.server)
}

// closes reports whether the idle session s must leave the pool.
func (p *shardPool[C]) closes(s *session[C], now time.Time) bool {
	if !p.reusable(s) || !now.Before(s.expires) || p.pools.closed {
		return true
	}
	surplus := p.live > p.grant.Keep || now.Sub(s.since) >= cmp.Or(p.grant.Linger, maxIdle)
	if !surplus && p.taker == nil {
		return false
	}
	return !s.user.lender.needsLastIdle(s.user) && (surplus || p.givesWay(s, now))
}

// givesWay reports whether the idle session s is to be closed for the sake of another user. It does so for one session
// per balance.
func (p *shardPool[C]) givesWay(s *session[C], now time.Time) bool {
	if p.taker == nil || p.taker == s.user ||
		!shouldReplace(s.user.shared, p.taker.shared, now.Sub(s.opened), now.Sub(s.since)) {
		return false
	}
	p.taker = nil
	return true
}
