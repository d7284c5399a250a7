package ids

import (
	"context"
	"slices"

	"ringside/internal/each"
)

// This file lets the requests that wait for a sequence share one round trip to the home shard.
//
// A request never shares a draw that was sent before it arrived, since its id could then be out of order:
//
//  1. Sidecar A draws 7 and 8. The answer is under way.
//  2. Sidecar B draws 9, and its client commits a row with it.
//  3. That client sends its next insert to A, and would get 8.

// sequence is the state of one sequence. Source.mu guards it, except for turn.
type sequence struct {
	block   block
	waiting []*waiter     // the requests that lack values, oldest first
	turn    chan struct{} // held by the request that is drawing for all
}

// waiter is a request that lacks values. Source.mu guards it until done is closed.
type waiter struct {
	Request
	values []int64
	rounds int           // the number of draws that it has shared
	done   chan struct{} // closed when the request has all its values, or has given up
}

func (w *waiter) missing() int { return w.Count - len(w.values) }

func (w *waiter) isDone() bool {
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

// await returns when w has its values. Whenever no other request is drawing, it draws for all that wait. It returns
// only the errors of its own draws, since another request's may be due to that one's context.
func (s *Source) await(ctx context.Context, home string, q *sequence, w *waiter) (err error) {
	for err == nil && !w.isDone() {
		select {
		case <-w.done:
		case <-ctx.Done():
			err = ctx.Err()
		case q.turn <- struct{}{}:
			if !w.isDone() {
				err = s.drawForAll(ctx, home, w.Sequence, q)
			}
			<-q.turn
		}
	}
	return err
}

// drawForAll makes one draw for the requests that are waiting now. The caller holds q.turn.
func (s *Source) drawForAll(ctx context.Context, home string, oid uint32, q *sequence) error {
	sharers, needed := s.collect(q)
	if needed == 0 {
		return nil
	}
	asked := s.now()
	drawn, err := s.shards.NextValues(ctx, home, oid, needed, maxBlock)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range sharers {
		share := drawn[:w.missing()]
		drawn = drawn[len(share):]
		if !w.isDone() {
			w.values = append(w.values, each.Filter(share, s.filter(w.Request, w.rounds))...)
			w.rounds++
		}
	}
	q.block = block{values: drawn, expires: asked.Add(lifetime)} // after a Drop, no later request finds q
	q.release()
	return nil
}

// collect serves the waiting requests from the block. It returns those that still lack values, and how many in all.
func (s *Source) collect(q *sequence) (sharers []*waiter, needed int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range q.waiting {
		w.values = q.block.take(w.values, w.Count, s.filter(w.Request, w.rounds), s.now())
		needed += w.missing()
	}
	q.release()
	return slices.Clone(q.waiting), needed
}

// release ends the wait of the requests that have all their values.
func (q *sequence) release() {
	q.endWaits(func(w *waiter) bool { return w.missing() == 0 })
}

// endWaits removes the waiters that ends selects, and wakes them.
func (q *sequence) endWaits(ends func(*waiter) bool) {
	q.waiting = slices.DeleteFunc(q.waiting, func(w *waiter) bool {
		if !ends(w) {
			return false
		}
		close(w.done)
		return true
	})
}
