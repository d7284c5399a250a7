package sqlpool

import (
	"time"

	"ringside/internal/pgpool"
)

// node is a borrower of this event loop, another process of a shard, or with only a shard that shard's pool. The zero
// value stands for the pools of all other loops and sidecars, whose queues are unknown.
type node[C Conn] struct {
	borrower       *Borrower[C]
	shard, process string
}

// waitGraph says who waits for whom, for sessions and for locks.
type waitGraph[C Conn] struct {
	edges    map[node[C]][]node[C]
	stuck    []*waiter[C]   // the holders that wait for a pool which is exhausted and stands still
	blockers []*Borrower[C] // for whose locks a process waits
}

// newWaitGraph takes each shard's waits for locks, and the time at which the shards were asked for them.
func newWaitGraph[C Conn](p *Pools[C], locks map[string][]pgpool.LockWait, asked time.Time) *waitGraph[C] {
	g := &waitGraph[C]{edges: map[node[C]][]node[C]{}}
	for name, pool := range p.shards {
		g.addPool(pool)
		g.addLocks(pool, locks[name], asked)
	}
	return g
}

func (g *waitGraph[C]) add(from, to node[C]) { g.edges[from] = append(g.edges[from], to) }

func (g *waitGraph[C]) addPool(p *shardPool[C]) {
	pool, elsewhere := node[C]{shard: p.name}, node[C]{}
	for _, u := range p.users {
		for _, s := range u.sessions {
			if s.borrower == nil {
				continue
			}
			g.add(pool, node[C]{borrower: s.borrower})
			if p.live > p.grant.Keep { // another sidecar waits for a slot
				g.add(elsewhere, node[C]{borrower: s.borrower})
			}
		}
		exhausted := len(u.idle) == 0 && (p.grant.Denied || pgpool.IsNoSlot(u.failure))
		for _, w := range u.holders {
			if exhausted && w.stuckFor(p.now()) >= standstill(p.pools.cfg.QueryWait) {
				g.add(node[C]{borrower: w.borrower}, pool)
				g.stuck = append(g.stuck, w)
			}
		}
	}
	if len(g.edges[pool]) == 0 {
		g.add(pool, elsewhere)
	}
}

func (g *waitGraph[C]) addLocks(p *shardPool[C], locks []pgpool.LockWait, asked time.Time) {
	own, waits := map[string]*session[C]{}, map[string]bool{}
	for _, u := range p.users {
		for _, s := range u.sessions {
			own[s.server.Process()] = s
		}
	}
	for _, lock := range locks {
		waits[lock.Waiter] = true
	}
	nodeOf := func(process string) node[C] {
		if s := own[process]; s != nil && s.borrower != nil && s.since.Before(asked) {
			return node[C]{borrower: s.borrower}
		}
		return node[C]{shard: p.name, process: process}
	}
	var elsewhere node[C]
	for _, lock := range locks {
		waiter, blocker := nodeOf(lock.Waiter), nodeOf(lock.Blocker)
		g.add(waiter, blocker)
		if blocker.borrower != nil {
			g.blockers = append(g.blockers, blocker.borrower)
		}
		if lock.WaiterIsClient && own[lock.Waiter] == nil {
			g.add(elsewhere, waiter)
		}
		if lock.BlockerIsClient && own[lock.Blocker] == nil && !waits[lock.Blocker] {
			g.add(blocker, elsewhere)
		}
	}
}

// search reports whether b waits for itself, and whether all that it waits for are known to wait too.
func (g *waitGraph[C]) search(b *Borrower[C]) (cycle, closed bool) {
	start, reached := node[C]{borrower: b}, map[node[C]]bool{}
	closed = true
	for todo := []node[C]{start}; len(todo) > 0; todo = todo[1:] {
		closed = closed && len(g.edges[todo[0]]) > 0
		for _, next := range g.edges[todo[0]] {
			if !reached[next] {
				reached[next] = true
				todo = append(todo, next)
			}
		}
	}
	return reached[start], closed && !reached[node[C]{}]
}
