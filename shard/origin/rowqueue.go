package origin

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"ringside/shard"
)

// rowWriters is how many writes of one row a sidecar sends to the shard at a time: one that has the row's lock, and one
// that gets it next without a round trip. Further ones would only wait for the same lock, each holding a session.
const rowWriters = 2

// rowQueues holds the other writes back, so that a locked or hot row leaves sessions to the rest. The zero value is
// ready for use.
type rowQueues struct {
	mu    sync.Mutex
	byKey map[string]*rowQueue // of the rows that are being written
}

// rowQueue is the writes of one row.
type rowQueue struct {
	key      string
	writes   int           // those that have a turn or wait for one; guarded by rowQueues.mu
	turns    chan struct{} // one element for each turn that is taken
	progress atomic.Uint64 // counts the turns that ended otherwise than by waiting for a lock in vain
}

// join adds a write to the queue of its key. It returns nil if limit writes are waiting there.
func (qs *rowQueues) join(key []byte, limit int) *rowQueue {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q := qs.byKey[string(key)]
	switch {
	case q == nil:
		if qs.byKey == nil {
			qs.byKey = map[string]*rowQueue{}
		}
		q = &rowQueue{key: string(key), turns: make(chan struct{}, rowWriters)}
		qs.byKey[q.key] = q
	case q.writes >= rowWriters+limit:
		return nil
	}
	q.writes++
	return q
}

func (qs *rowQueues) leave(q *rowQueue) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if q.writes--; q.writes == 0 {
		delete(qs.byKey, q.key)
	}
}

// awaitTurn waits until a write of the row may ask for a session, for as long as it would wait for the row's lock on
// the shard. The caller must call endTurn.
func (p *pool) awaitTurn(ctx context.Context, key []byte) (*rowQueue, error) {
	q := p.rowQueues.join(key, p.cfg.QueueLimit)
	if q == nil {
		return nil, p.sessions.ShedFull()
	}
	select {
	case q.turns <- struct{}{}:
		return q, nil
	default:
	}
	progress := q.progress.Load()
	timer := time.NewTimer(p.cfg.LockTimeout)
	defer timer.Stop()
	select {
	case q.turns <- struct{}{}:
		return q, nil
	case <-ctx.Done():
		p.rowQueues.leave(q)
		return nil, ctx.Err()
	case <-timer.C:
		p.rowQueues.leave(q)
	}
	if err := p.sessions.Refusal(); err != nil {
		return nil, err
	}
	if q.progress.Load() != progress { // the queue moves, but is too long
		return nil, p.sessions.ShedLate(1)
	}
	p.locked.Add(1)
	return nil, fmt.Errorf("shard %s: earlier writes of the row are still waiting: %w", p.name, shard.ErrLocked)
}

func (p *pool) endTurn(q *rowQueue, lockedOut bool) {
	if !lockedOut {
		q.progress.Add(1)
	}
	<-q.turns
	p.rowQueues.leave(q)
}
