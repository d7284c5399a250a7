package rows

import (
	"context"
	"errors"
	"time"

	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
)

// writeTries limits how often a write goes to its shard with an outdated view. One ring change costs one retry; in a
// storm of changes the client is better served by an error.
const writeTries = 4

// Write returns once the write is committed and no reader can be given the row that it replaced. It repeats only
// attempts that committed nothing. A *rowroute.WrittenError means that the write may be committed nonetheless.
func (s *Service) Write(ctx context.Context, op keyspace.Op) (keyspace.Outcome, error) {
	w := &write{Service: s, op: op}
	var waits context.Context // bounds all waits for a map together
	frozen := freezeWait{limit: 2 * s.cfg.PhaseTimeout}
	var err error // of the last attempt
	for sent := 1; ; {
		changed, t := s.Inbox.Changed(), s.current()
		err = keepRefusal(ctx, err, w.attempt(ctx))
		var repeat bool
		if repeat, err = w.unique.next(ctx, err); repeat {
			continue
		}
		if cutOver, again := w.next(err, time.Now()); again && ctx.Err() == nil {
			s.beforeRedirect(ctx, &w.redirect, cutOver)
			continue
		}
		if errors.Is(err, origin.ErrCascadeUnknown) && sent < writeTries {
			sent++
			continue
		}
		if !isStale(err) || sent == writeTries {
			return w.out, publicError(err)
		}
		stale, byView := errors.AsType[*shard.StaleViewError](err)
		if !byView { // the vnode is moving or has moved, and a later map will say where
			if waits == nil {
				var cancel context.CancelFunc
				waits, cancel = context.WithTimeout(ctx, frozen.limit)
				defer cancel()
			}
			if waits.Err() != nil {
				return w.out, publicError(err)
			}
			s.Inbox.Suspect()
			s.Inbox.AwaitOther(waits, t, mapRetry)
			continue
		}
		if w.reachedShard {
			sent++
		}
		s.Inbox.Wake()
		// A refusal by the fence reports the shard's view, which closes changed, so that case does not wait.
		left := frozen.left(stale.View.Epoch, time.Now())
		if left <= 0 || !feed.Await(ctx, changed, min(left, s.cfg.PhaseTimeout)) {
			return w.out, publicError(err)
		}
	}
}

// Refuses returns the error with which an overloaded shard would refuse a write of the row now, or nil. It neither
// blocks nor allocates, so an event loop may call it.
func (s *Service) Refuses(k *keyspace.Key) error {
	t := s.current()
	i := t.RowShard(k)
	if i == ring.None {
		return nil
	}
	return s.Fleet.Refuses(t.Shards[i].Name)
}
