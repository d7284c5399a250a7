package sqlpool

import (
	"cmp"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/pgpool"
	"ringside/shard"
)

// refusalShown is how long Stats reports a refused login. The pool tries again only when a client asks.
const refusalShown = time.Minute

// Stats describes the sessions and the queue of one user on one shard.
type Stats struct {
	Shard, User string
	InUse       int // sessions that a client has
	Idle        int
	Opening     int           // sessions that are logging in
	Waiting     int           // clients in the queue
	OldestWait  time.Duration // how long the first of them has waited
	// Limit is how many sessions all users of this sidecar together may have on the shard at present, if other
	// sidecars leave them.
	Limit int
	// Refusal is why the shard has lately refused the user's login; empty if it has not, or has let it in since.
	Refusal string
	// Fails says that the last login was recent, and has failed for another cause than a lack of room.
	Fails bool
	Totals
}

// Totals are counted from a user's first request for a shard.
type Totals struct {
	Served  uint64 // times that a client got a session
	Refused uint64 // times that it got an error instead
	Opened  uint64 // sessions
}

// Stats returns a snapshot, by shard and user. It forgets the shards that have been removed.
func (p *Pools[C]) Stats() []Stats {
	var all []Stats
	for name, pool := range p.shards {
		if _, err := p.deps.Shards.Clients(name); err != nil && pool.live+pool.waiting == 0 && pool.opening == nil {
			p.forget(pool)
			continue
		}
		for _, u := range pool.users {
			all = append(all, u.stats())
		}
	}
	slices.SortFunc(all, func(a, b Stats) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.User, b.User))
	})
	return all
}

func (u *userPool[C]) stats() Stats {
	pool := u.pool
	s := Stats{
		Shard: pool.name, User: u.name, Idle: len(u.idle), Waiting: u.queue.Len(), Limit: pool.grant.Keep,
		Totals: u.totals,
	}
	s.InUse = each.Count(u.sessions, func(s *session[C]) bool { return s.state == inUse })
	if pool.opening == u {
		s.Opening = 1
	}
	failedLately := u.failure != nil && pool.now().Sub(u.retryAt) < refusalShown
	if failedLately && judgeFailure(u.failure, 0, 0) == loginRefused {
		s.Refusal = shard.Cause(u.failure)
	} else if u.role.refusal != nil && pool.now().Sub(u.role.checkedAt) < refusalShown {
		s.Refusal = shard.Cause(u.role.refusal)
	}
	s.Fails = s.Refusal != "" || failedLately && !pgpool.IsNoSlot(u.failure)
	if s.Waiting > 0 {
		s.OldestWait = pool.now().Sub(u.oldest())
	}
	return s
}
