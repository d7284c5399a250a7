package pgpool

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// starvingMemory is how long a starving sidecar counts after its signal was last seen. Sidecars that take turns at
	// too few slots raise the signal only now and then.
	starvingMemory = 10 * time.Second
	// evictionGrace is how long client sessions may keep slots that a starving sidecar needs. Most transactions end in
	// that time.
	evictionGrace = 2 * time.Second
	// holderMemory is how long a process is remembered after a census last saw it in a slot.
	holderMemory = 2 * time.Second
	// staleAfter is how long a claim must have stayed the same, its age too, for its sidecar to count as paused.
	staleAfter = 2 * time.Second
)

// arbiter is what a Monitor remembers from one census to the next.
type arbiter struct {
	active       bool  // some sidecar had SQL clients
	published    Usage // by this sidecar
	starvingAt   time.Time
	withStarving int // the number of sidecars then
	crowdedSince time.Time
	holders      map[uint32]time.Time // when each process was last seen in a slot
	claims       map[claim]time.Time  // when each claim of the last census was first seen
	reaper       reaper
}

// Arbitrate divides the server's slots between the sidecars' pools and their SQL clients. conn must be the session
// that has just answered a probe as the right database, and claimed says whether NoClaimsSQL was false there. While no
// sidecar has SQL clients it sends nothing. After an error the previous division stays.
func (m *Monitor) Arbitrate(ctx context.Context, conn *pgx.Conn, claimed bool) error {
	p, a, now := m.pool, &m.arbiter, time.Now()
	own, sidecars := p.clients.claim(a.published, now)
	a.published = own.Usage
	used := own.Usage != Usage{}
	if !used && !claimed && !a.active {
		return nil
	}
	server, err := identify(ctx, conn)
	if err != nil {
		return err
	}
	var v verdict
	if Shared(conn) {
		v, a.active = judgePooled(own.Usage, p.slots.count(), sidecars), false
	} else if v, err = m.divide(ctx, conn, own, sidecars); err != nil {
		return err
	}
	v.Server = server
	p.clients.decided(v, now)
	p.leaveToClients(v.poolShare)
	return nil
}

// divide publishes this sidecar's claim, takes a census, and moves the pool out of the way of client sessions.
func (m *Monitor) divide(ctx context.Context, conn *pgx.Conn, own claim, sidecars int) (verdict, error) {
	p, a, l := m.pool, &m.arbiter, linkOf(conn.PgConn())
	former := p.slots.claimant.Swap(l)
	p.slots.vacateAbove.Store(0)
	if former != nil && former != l {
		p.closeIdle(p.slots.unwanted)
	}
	a.active = true
	if err := publish(ctx, conn, own.keys(), own.Usage != Usage{}); err != nil {
		return verdict{}, err
	}
	c, err := takeCensus(ctx, conn)
	if err != nil {
		return verdict{}, err
	}
	if !c.active() {
		*a = arbiter{}
		return verdict{}, publish(ctx, conn, nil, false)
	}
	for _, owner := range a.reaper.observe(c.claims, time.Now()) {
		p.reap(ctx, conn, owner)
	}
	v := a.conclude(c, l.backend(), p.slots.count(), sidecars, time.Now())
	if !v.vacate {
		return v, nil
	}
	reserved := reservedSlots(p.slots.count(), v.sidecars)
	p.slots.vacateAbove.Store(int32(reserved))
	err = relocate(ctx, conn, reserved)
	p.closeIdle(p.slots.unwanted)
	return v, err
}

// conclude is judge with what takes several censuses to know. The census counts the sidecars too, because gossip misses
// one that is starting or is cut off.
func (a *arbiter) conclude(c census, own uint32, slots, sidecars int, now time.Time) verdict {
	if c.starving {
		a.starvingAt, a.withStarving = now, len(c.claims)+1
	}
	starving := now.Sub(a.starvingAt) < starvingMemory
	sidecars = max(sidecars, len(c.claims))
	if starving {
		sidecars = max(sidecars, a.withStarving)
	}
	c.claims = a.pinStale(c.claims, now)
	v := judge(c, own, slots, sidecars)
	v.slots, v.holders = c.holders, a.recentHolders(c, now)
	switch {
	case !v.crowded || !starving:
		a.crowdedSince = time.Time{}
	case a.crowdedSince.IsZero():
		a.crowdedSince = now
	case now.Sub(a.crowdedSince) >= evictionGrace:
		v.Evict = min(sidecars, slots)
	}
	return v
}

// pinStale returns the claims, with all sessions of paused sidecars as pinned. Otherwise a waiting sidecar would be
// allotted a slot that is never given up.
func (a *arbiter) pinStale(claims []claim, now time.Time) []claim {
	before := a.claims
	a.claims, claims = make(map[claim]time.Time, len(claims)), slices.Clone(claims)
	for i, c := range claims {
		a.claims[c] = cmp.Or(before[c], now)
		if now.Sub(a.claims[c]) >= staleAfter {
			claims[i].Pinned, claims[i].Wanted = c.Held, c.Held
		}
	}
	return claims
}

// recentHolders returns the processes that have had a slot in c or within holderMemory before.
func (a *arbiter) recentHolders(c census, now time.Time) []uint32 {
	if a.holders == nil {
		a.holders = map[uint32]time.Time{}
	}
	for _, pid := range c.holders {
		a.holders[pid] = now
	}
	maps.DeleteFunc(a.holders, func(_ uint32, seen time.Time) bool { return now.Sub(seen) > holderMemory })
	return slices.Collect(maps.Keys(a.holders))
}
