package sqlpool

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"ringside/internal/pgpool"
	"ringside/internal/wait"
	"ringside/shard"
)

// cancelTimeout bounds the request to cancel the statement of a session that is evicted.
const cancelTimeout = 5 * time.Second

// balance reports the pool's demand, and opens and closes sessions by its grant. Everything that depends on time
// or on the other sidecars happens here.
func (p *shardPool[C]) balance() {
	now := p.now()
	p.serve()
	usage, needy := p.measure(now)
	refusal := p.report(usage)
	if p.grant.Denied {
		p.pools.deniedAt = now
	}

	// A denied pool waits for the slots of the sessions that it has just closed, before it closes or asks for more.
	settled := p.opening == nil && (!p.grant.Denied || !p.isClosing(now))
	if p.taker = nil; settled && p.grant.Denied {
		p.taker = needy
	}
	p.watchLiveness(now)
	for _, u := range p.users {
		u.reclaim(now)
		p.prune(u, now)
		if len(u.sessions) > 0 && now.Sub(u.role.checkedAt) >= checkEvery {
			u.checkLogin()
		}
	}
	if refusal == nil && needy != nil && settled && p.grant.Open && (p.taker == needy || !p.grant.Denied) {
		p.open(needy)
	}
	for _, u := range p.users {
		if refusal != nil {
			u.refuse(now, refusal)
		}
		u.dismissStuck(now)
		u.refuseLate(now)
		p.pools.detector.watch(u, now)
	}
	p.scheduleNext(usage, now)
}

// measure returns the pool's usage, and the user that the next session should be for; nil if none wants one.
func (p *shardPool[C]) measure(now time.Time) (usage pgpool.Usage, needy *userPool[C]) {
	var spare, more int
	for _, u := range p.users {
		u.shared = 0
		for _, s := range u.sessions {
			switch age := now.Sub(s.since); {
			case s.state == closing:
			case s.state == inUse && age >= pinnedAfter:
				usage.Pinned++
			case s.state == idle && age >= spareAfter && u.queue.Len() == 0:
				spare++
				fallthrough
			default:
				u.shared++
			}
		}
		u.backlog.advance(now, u.queue.Len() > 0)
		wants := growth(u.queue.Len(), u.shared, u.backlog.time)
		if len(u.idle) > u.maxReserve() { // its clients wait for the sake of another shard
			wants = 0
		}
		if p.opening == u {
			wants = max(wants, 1)
		}
		usage.Stalled = usage.Stalled || u.queue.Len() > 0 && now.Sub(u.oldest()) >= stalledAfter
		more += wants
		if wants > 0 && !now.Before(u.retryAt) && (needy == nil || u.needsMore(needy)) {
			needy = u
		}
	}
	// A user that needs a session takes the place of another user's spare one only if the budget has no room for both.
	if usage.Held, usage.Wanted = p.live, p.live+more; more == 0 {
		usage.Wanted -= spare
	}
	return usage, needy
}

// isClosing reports whether a session is about to free its slot. One whose server is slow to end it does not count.
func (p *shardPool[C]) isClosing(now time.Time) bool {
	for _, u := range p.users {
		for _, s := range u.sessions {
			if s.state == closing && now.Sub(s.since) < spareAfter {
				return true
			}
		}
	}
	return false
}

// needsMore reports whether u should get a session before other.
func (u *userPool[C]) needsMore(other *userPool[C]) bool {
	if u.shared != other.shared {
		return u.shared < other.shared
	}
	return u.servedAt.Before(other.servedAt)
}

// report exchanges usage for a grant. With an error, no client may wait.
func (p *shardPool[C]) report(usage pgpool.Usage) error {
	source, err := p.pools.deps.Shards.Clients(p.name)
	if p.pools.closed {
		usage, err = pgpool.Usage{}, down(p.name, errClosed)
	}
	former := p.source
	if p.source, p.grant = source, (pgpool.Grant{}); source == nil {
		return err
	}
	if source != former {
		p.claimant = source.NewClaimant(p.notify)
	}
	grant, refusal := p.claimant.Report(usage)
	if err != nil {
		return err
	}
	p.grant = grant
	return refusal
}

// prune closes those of u's sessions that must go.
func (p *shardPool[C]) prune(u *userPool[C], now time.Time) {
	for _, s := range slices.Clone(u.idle) { // the longest idle first
		if p.closes(s, now) {
			u.close(s)
		}
	}
	for _, s := range u.sessions {
		if s.state == closing {
			continue
		}
		switch a := p.grant; {
		case p.source == nil:
			p.evict(s, "the shard has been removed")
		case a.Server != "" && a.Server != s.server.Server:
			p.evict(s, "the shard is on another server")
		}
	}
}

// evict ends a session, even if it is in use. The server does not notice a closed connection while it runs a statement.
func (p *shardPool[C]) evict(s *session[C], reason string) {
	if s.state == inUse {
		p.pools.deps.Log.Warn("ending the session of a SQL client", "shard", p.name, "user", s.user.name,
			"reason", reason)
		p.pools.goroutines.Go(func() {
			ctx, cancel := context.WithTimeout(p.pools.ctx, cancelTimeout)
			defer cancel()
			_ = s.server.Cancel(ctx) // if it fails, the session ends after its statement
		})
	}
	s.user.close(s)
}

// scheduleNext sets the timer, unless the pool has reported that it has and wants nothing.
func (p *shardPool[C]) scheduleNext(reported pgpool.Usage, now time.Time) {
	if reported != (pgpool.Usage{}) && !p.pools.closed {
		p.balanceBy(wait.Aligned(now, calmTick))
	}
	for _, u := range p.users {
		if p.grant.Linger > 0 && len(u.idle) > 0 && !u.lender.needsLastIdle(u) {
			p.balanceBy(u.idle[0].since.Add(p.grant.Linger))
		}
		if u.queue.Len() > 0 {
			p.balanceBy(now.Add(busyTick))
			p.balanceBy(u.oldest().Add(patience(p.pools.cfg.QueryWait)))
		}
	}
}

// open opens a session for u on a goroutine.
func (p *shardPool[C]) open(u *userPool[C]) {
	pools, claimant := p.pools, p.claimant
	p.opening, u.backlog.time = u, 0
	login, generation := u.login(), u.role.generation
	pools.goroutines.Go(func() {
		server, err := claimant.Open(pools.ctx, login)
		if !pools.deps.Loop.Submit(func() { p.opened(u, generation, server, err) }) && err == nil {
			_ = server.Conn.Close() // it has done nothing
		}
	})
}

func (p *shardPool[C]) opened(u *userPool[C], generation int, server *pgpool.ClientSession, err error) {
	now := p.now()
	p.opening, u.failure = nil, err
	switch {
	case p.pools.closed && err == nil:
		_ = server.Conn.Close() // it has done nothing
	case p.pools.closed:
	case err == nil:
		life := maxLife + rand.N(maxLife/10)
		s := &session[C]{server: server, user: u, since: now, opened: now, expires: now.Add(life)}
		s.conn = p.pools.deps.Attach(p.name, u.name, server)
		p.pools.sessions[s.conn] = s
		u.sessions, u.idle = append(u.sessions, s), append(u.idle, s)
		u.failures = 0
		u.totals.Opened++
		p.live++
		u.loggedIn(generation, pgpool.LoginCheck{Admitted: true, Defaults: server.Defaults})
		if generation != u.role.generation && s.state == idle { // it may have logged in before the change
			u.close(s)
		}
	default:
		p.failed(u, err, now)
	}
	p.balance()
}

// failed handles a failure to open a session. Clients that arrive during the pause wait for the next attempt.
func (p *shardPool[C]) failed(u *userPool[C], err error, now time.Time) {
	u.failures++
	u.retryAt = now.Add(min(retryPause(u.failures), p.pools.cfg.QueryWait/2))
	if u.failures == 1 && !pgpool.IsNoSlot(err) {
		p.pools.deps.Log.Warn("opening a session for SQL clients", "shard", p.name, "user", u.name,
			"error", shard.Cause(err))
	}
	switch judgeFailure(err, u.failures, u.shared) {
	case loginRefused:
		u.refuse(now, refusedBy(p.name, err))
	case shardDiffers:
		u.refuse(now, differsFromHome(p.name, err))
	case shardDown:
		u.refuse(now, down(p.name, err))
	}
}
