package origin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/keyspace"
)

const (
	// lanes is how many statements of one keyspace are under way on a shard before the next loads wait for one of them: enough to keep a few of
	// the shard's processors busy, few enough that under pressure the statements grow instead of their number.
	lanes = 4
	// laneWait is how long loads wait for a lane that has a session before they take one that has none. There they would only queue behind the same statements, where
	// later loads cannot join them; but it is how the pool comes to open another session.
	laneWait = 10 * time.Millisecond
	// batchKeys is how many keys one statement asks for at most, unless one call brings more. Beyond it a statement takes as much longer as it has more keys.
	batchKeys = 512
	// keyTimeOf is of how many statements, about, the time of a key is the average.
	keyTimeOf = 4
)

// batcher makes one statement of the loads of one keyspace that wait for one shard at the same time (promise P5). It is adaptive: a load that finds a
// lane free is sent at once, alone; the others go together when a lane is free again, so the busier the shard is, the more rows a statement brings.
type batcher struct {
	pool *pool
	ks   *keyspace.Keyspace

	mu      sync.Mutex // guards the following
	waiting []*load
	keys    int           // that they want
	flying  int           // statements
	unsent  int           // loads that wait here, or in a statement that waits for a session
	keyTime time.Duration // of a statement, for each of its keys; 0: not known

	overload pgpool.Overload
}

// load is one call of Fleet.Load.
type load struct {
	keys  []keyspace.Key
	since time.Time
	done  chan struct{} // closed when the following are set
	rows  []Row
	view  shard.View
	err   error
}

// batchers are those of one pool.
type batchers struct {
	mu sync.Mutex
	of map[*keyspace.Keyspace]*batcher
}

func (p *pool) batcher(ks *keyspace.Keyspace) *batcher {
	p.batchers.mu.Lock()
	defer p.batchers.mu.Unlock()
	b := p.batchers.of[ks]
	if b == nil {
		b = &batcher{pool: p, ks: ks}
		p.batchers.of[ks] = b
	}
	return b
}

// queuedLoads tells how many loads wait to share a statement, and for how long the first of them has.
func (p *pool) queuedLoads(now time.Time) (n int, oldest time.Duration) {
	p.batchers.mu.Lock()
	all := slices.Collect(maps.Values(p.batchers.of))
	p.batchers.mu.Unlock()
	for _, b := range all {
		loads, since := b.queued(now)
		n, oldest = n+loads, max(oldest, since)
	}
	return n, oldest
}

// load answers for keys by a statement that is sent after the call.
func (b *batcher) load(ctx context.Context, keys []keyspace.Key) ([]Row, shard.View, error) {
	l := &load{keys: keys, since: time.Now(), done: make(chan struct{})}
	b.mu.Lock()
	if b.isFull() {
		b.mu.Unlock()
		return nil, shard.View{}, b.pool.sessions.ShedFull()
	}
	b.unsent++
	b.keys += len(keys)
	b.waiting = append(b.waiting, l)
	b.launch()
	b.mu.Unlock()

	timer := time.NewTimer(b.pool.cfg.QueueWait)
	defer timer.Stop()
	expired := timer.C
	impatient := time.NewTimer(laneWait)
	defer impatient.Stop()
	for {
		select {
		case <-l.done:
			return l.rows, l.view, l.err
		case <-ctx.Done():
			b.giveUp(l)
			return nil, shard.View{}, ctx.Err()
		case <-impatient.C:
			b.mu.Lock()
			b.launch()
			b.mu.Unlock()
		case <-expired:
			if b.giveUp(l) {
				b.noteLate()
				return nil, shard.View{}, b.pool.sessions.ShedLate(1)
			}
			expired = nil // a statement has it, and tells how it ends
		}
	}
}

// batchOf is how many keys one statement asks for: where rows take long, so few that it does not take longer than half of the time that a load may wait. Whoever
// comes while it runs waits for it.
func batchOf(keyTime, maxWait time.Duration) int {
	if keyTime <= 0 {
		return batchKeys
	}
	return min(max(int(maxWait/2/keyTime), 1), batchKeys)
}

// lanes is how many statements there may be now: no more than there are sessions.
func (b *batcher) lanes() int { return min(lanes, max(1, b.pool.sessions.Limit()-1)) }

// wantsLane reports whether loads wait that go in a statement now, beside so many others. b.mu is held.
func (b *batcher) wantsLane(others int) bool {
	return len(b.waiting) > 0 && (others == 0 || takesLane(others, b.lanes(), b.pool.sessions.Usable(), time.Since(b.waiting[0].since)))
}

// takesLane decides whether loads that have waited for so long are sent beside other statements.
func takesLane(others, lanes, sessions int, waited time.Duration) bool {
	return others < lanes && (others < sessions || waited >= laneWait)
}

// isFull reports whether no more loads may wait: there are as many as may, or more rows are wanted than two rounds of statements bring. b.mu is held.
func (b *batcher) isFull() bool {
	return b.unsent >= b.pool.cfg.QueueLimit || b.overload.Active(time.Now()) && b.keys >= 2*b.lanes()*batchOf(b.keyTime, b.pool.cfg.QueueWait)
}

// refuses returns the error of a load that would be refused now, and counts it; nil: it may come.
func (b *batcher) refuses() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.isFull() {
		return nil
	}
	return b.pool.sessions.ShedFull()
}

// took notes how long a statement of so many keys took. b.mu is held.
func (b *batcher) took(d time.Duration, keys int) {
	each := max(d/time.Duration(keys), 1)
	if b.keyTime == 0 {
		b.keyTime = each
	}
	b.keyTime += (each - b.keyTime) / keyTimeOf
}

// noteLate notes that a load has waited in vain.
func (b *batcher) noteLate() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.overload.TimedOut(time.Now(), b.pool.cfg.QueueWait)
}

// giveUp takes a load out of the queue; false: a statement has it already.
func (b *batcher) giveUp(l *load) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	at := slices.Index(b.waiting, l)
	if at < 0 {
		return false
	}
	b.waiting = slices.Delete(b.waiting, at, at+1)
	b.keys -= len(l.keys)
	b.unsent--
	return true
}

// launch sends statements for what waits, as long as there are lanes. It is called with mu held.
func (b *batcher) launch() {
	for b.wantsLane(b.flying) {
		b.flying++
		go b.fly(b.next()) // it ends with its statement, which a pool that is removed ends at once, or goes on as long as loads wait
	}
}

// next takes the loads out of the queue that go together now, of which there is one at least. It is called with mu held.
func (b *batcher) next() (batch []*load, keys int) {
	most, n := batchOf(b.keyTime, b.pool.cfg.QueueWait), 0
	for n < len(b.waiting) && (n == 0 || keys+len(b.waiting[n].keys) <= most) {
		keys += len(b.waiting[n].keys)
		n++
	}
	batch = slices.Clone(b.waiting[:n])
	b.waiting = slices.Delete(b.waiting, 0, n)
	b.keys -= keys
	return batch, keys
}

// fly sends one statement after the other in a lane, until nothing waits for it. A goroutine for each would have its stack to grow first.
func (b *batcher) fly(batch []*load, keys int) {
	for len(batch) > 0 {
		b.send(batch, keys)
		b.pool.summarize()
		b.mu.Lock()
		batch = nil
		if b.wantsLane(b.flying - 1) {
			batch, keys = b.next()
		} else {
			b.flying--
		}
		b.launch()
		b.mu.Unlock()
	}
}

// send sends one statement and hands its rows out. It waits for a session no longer than the first of its loads may.
func (b *batcher) send(batch []*load, keys int) {
	all := batch[0].keys
	if len(batch) > 1 {
		all = make([]keyspace.Key, 0, keys)
		for _, l := range batch {
			all = append(all, l.keys...)
		}
	}
	ctx, cancel := context.WithDeadline(context.Background(), batch[0].since.Add(b.pool.cfg.QueueWait))
	defer cancel()
	hasSession := false
	var begun time.Time
	sent := func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if !hasSession {
			hasSession, begun = true, time.Now()
			b.overload.Served(begun, begun.Sub(batch[0].since), b.pool.cfg.QueueWait)
			b.unsent -= len(batch)
		}
	}
	var rows []Row
	var view shard.View
	var err error
	if p := b.pool.panics.Run(func() { rows, view, err = b.pool.loadAnywhere(ctx, b.ks, all, sent) }); p != nil {
		err = p
	}
	if !hasSession && err != nil && errors.Is(err, ctx.Err()) {
		batch = b.putBack(batch)
		err = b.pool.sessions.ShedLate(len(batch))
	}
	asked := hasSession
	sent()
	if asked {
		b.pool.timings.batch.Observe(float64(keys))
		b.mu.Lock()
		b.took(time.Since(begun), keys)
		b.mu.Unlock()
	}
	for _, l := range batch {
		if l.view, l.err = view, err; err == nil {
			l.rows, rows = rows[:len(l.keys):len(l.keys)], rows[len(l.keys):]
		}
		close(l.done)
	}
}

// putBack puts those loads of a statement that got no session back into the queue whose time is not over, and returns the others.
func (b *batcher) putBack(batch []*load) (late []*load) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for n < len(batch) && time.Since(batch[n].since) >= b.pool.cfg.QueueWait {
		n++
	}
	b.waiting = slices.Insert(b.waiting, 0, batch[n:]...)
	for _, l := range batch[n:] {
		b.keys += len(l.keys)
	}
	if n > 0 {
		b.overload.TimedOut(time.Now(), b.pool.cfg.QueueWait)
	}
	return batch[:n:n]
}

// queued tells how many loads wait for a session, and for how long the first of them has.
func (b *batcher) queued(now time.Time) (n int, oldest time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) > 0 {
		oldest = now.Sub(b.waiting[0].since)
	}
	return len(b.waiting), oldest
}
