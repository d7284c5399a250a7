package rows

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ringside/internal/failpoint"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// flushWait bounds the wait for a shard to begin a flush. A ring change that is under way there comes first.
const flushWait = time.Minute

// CommittedSQL invalidates what r reports of a transaction that has committed on the named shard without PrepareSQL. A
// nil result means what it does for CommitSQL. The error wraps shard.ErrOutcomeUnknown.
func (s *Service) CommittedSQL(ctx context.Context, name string, r *origin.Report) error {
	if failpoint.Without(failpoint.SQLCommit) {
		return nil
	}
	return unacknowledged(s.invalidateCommitted(ctx, name, s.changesOf(r), r, s.current()))
}

// invalidateCommitted returns when no reader can be given a row from before the changes, which are visible on the named
// shard. before is the topology from when they were made. ctx ends only the waits: the invalidation is begun anyway.
// The waits for the near cache and the outbox are left to the caller, in r.
func (s *Service) invalidateCommitted(
	ctx context.Context, name string, c sqlChanges, r *origin.Report, before *topology.Topology,
) error {
	if err := s.beginInvalidation(ctx, name, &c, r); err != nil {
		return err
	}
	return s.awaitInvalidation(ctx, name, c, before)
}

const whySQLFlushes = "a SQL transaction has altered their table, or changed too many rows or unreported ones"

// beginInvalidation is the part of invalidateCommitted after which the rest happens without this sidecar. It adds
// to c the keyspaces that it flushes in place of their keys.
func (s *Service) beginInvalidation(ctx context.Context, name string, c *sqlChanges, r *origin.Report) error {
	if isBatch(len(c.keys)) {
		if s.invalidateBatch(ctx, name, c.keys, r) {
			c.keys = nil
		}
		*c = c.withoutKeys()
	}
	var flushErr error
	if len(c.whole) > 0 {
		flushErr = s.cfg.Flusher.flush(context.WithoutCancel(ctx), name, c.wholeNames(), whySQLFlushes)
	}
	for some := range slices.Chunk(c.keys, invalidateSize) {
		if err := s.invalidateKeys(ctx, name, some, r, s.cfg.Outbox); err != nil {
			return err
		}
	}
	if flushErr != nil {
		return fmt.Errorf("committed, but keyspace %s could not be flushed; run `ringside flush %[1]s`: %w",
			c.whole[0].Name, flushErr)
	}
	return nil
}

// awaitInvalidation is the rest of invalidateCommitted.
func (s *Service) awaitInvalidation(ctx context.Context, name string, c sqlChanges, before *topology.Topology) error {
	if len(c.whole) == 0 {
		return nil
	}
	if err := s.awaitFlush(ctx, name, before); err != nil {
		return fmt.Errorf("committed, but readers may get old rows of keyspace %s until its flush is done: %w",
			c.whole[0].Name, err)
	}
	return nil
}

// invalidateKeys is Invalidate that waits out frozen copies, and uses the outbox unless that is nil.
func (s *Service) invalidateKeys(
	ctx context.Context, name string, keys []keyspace.Key, r *origin.Report, outbox *Outbox,
) error {
	frozen := freezeWait{limit: 2 * s.cfg.PhaseTimeout}
	for {
		changed := s.Inbox.Changed()
		gone, wait, err := s.invalidate(context.WithoutCancel(ctx), name, keys)
		switch {
		case err == nil && !slices.Contains(gone, false):
			r.Defer(s.acknowledgeAfter(wait))
			return nil
		case err != nil:
			if wait := outbox.complete(ctx, name, keys, err); wait != nil {
				r.DeferUntil(wait)
				return nil
			}
			return err
		}
		view, _ := s.Fleet.Confirmation(name).View()
		if !feed.Await(ctx, changed, frozen.left(view.Epoch, time.Now())) {
			return fmt.Errorf("committed, but %w", errCopyUnreachable)
		}
	}
}

// awaitFlush returns when no reader uses the entries from before the flushes in the current topology, for rows that the
// named shard had under the topology before.
func (b *Backend) awaitFlush(ctx context.Context, name string, before *topology.Topology) error {
	ctx, cancel := context.WithTimeout(ctx, flushWait)
	defer cancel()
	epoch := b.current().Epoch
	if err := b.awaitReaders(ctx, name, epoch); err != nil {
		return err
	}
	t := b.current()
	if slices.Equal(t.Owned(name), before.Owned(name)) && slices.Equal(t.Overrides, before.Overrides) {
		return nil
	}
	// Rows may have moved since the commit, and are read by the view of their new shard.
	for i := range t.Shards {
		if err := b.awaitReaders(ctx, t.Shards[i].Name, epoch); err != nil {
			return err
		}
	}
	return nil
}

// awaitReaders returns when no reader acts by a view of the named shard from before an epoch's flushes.
func (b *Backend) awaitReaders(ctx context.Context, name string, epoch uint64) error {
	hold := rowroute.PhaseHold(b.Rule.ViewTTL)
	var reached time.Time // when the shard was first seen at the epoch
	for {
		changed := b.Inbox.Changed()
		view, _ := b.Fleet.Confirmation(name).View()
		if reached.IsZero() && view.Epoch >= epoch {
			reached = time.Now()
		}
		left := hold
		if !reached.IsZero() {
			// A shard that has rows to flush stays in phase Preparing for hold.
			if left -= time.Since(reached); left <= 0 || view.Phase != shard.Preparing {
				return nil
			}
		}
		if feed.Await(ctx, changed, left); ctx.Err() != nil {
			return fmt.Errorf("shard %s is at %v, not at epoch %d: %w", name, view, epoch, context.Cause(ctx))
		}
	}
}
