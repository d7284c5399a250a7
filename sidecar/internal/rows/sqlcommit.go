package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/failpoint"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
)

// PrepareSQL returns the statements to send to the named shard, by the simple protocol, before the COMMIT of a client's
// transaction that may have written (origin.Fleet.PrepareSQL). altered says that it has run DDL or DO. PrepareSQL never
// blocks, so an event loop may call it.
func (s *Service) PrepareSQL(name string, altered bool) string {
	tables := s.sqlTables()
	return tables.prepare[prepareKind{onHome: name == tables.topology.Home(), altered: altered}]
}

// CommitSQL commits a client's transaction on the named shard. PrepareSQL has run in it, and r has its notices and its
// last row. A nil result means: it is committed, and no reader of any sidecar can be given a row that it replaced.
//
// After an error that wraps shard.ErrOutcomeUnknown it may be committed. After any other it is not, and the caller
// rolls back if it is still open. A *shard.StaleViewError says that a repetition may succeed, a
// *rowroute.CacheDownError that a cached copy could not be poisoned. Errors of tx are wrapped.
func (s *Service) CommitSQL(ctx context.Context, name string, tx origin.ClientTx, r *origin.Report) error {
	if failpoint.Without(failpoint.SQLCommit) {
		return tx.Commit("")
	}
	w := &sqlWrite{Service: s, shard: name, tx: tx, report: r}
	before := s.current()
	err := w.run(ctx)
	if !w.committed && !errors.Is(err, shard.ErrOutcomeUnknown) {
		return publicError(err)
	}

	// What no poison has covered: keyspaces whose keys are not known, and rows that COMMIT itself has changed, as it
	// does for a held cursor over a function that writes. If the outcome is unknown, this is better than nothing.
	left := w.changes
	if r.Notices() != w.notices {
		left = s.changesOf(r)
	} else {
		left.keys = nil
	}
	return unacknowledged(errors.Join(err, s.invalidateCommitted(ctx, name, left, before)))
}

// sqlWrite is one call of Service.CommitSQL.
type sqlWrite struct {
	*Service
	shard  string
	tx     origin.ClientTx
	report *origin.Report

	changes   sqlChanges
	notices   int // that report had when changes was taken from it
	sent      bool
	committed bool
}

// run makes attempts until one has sent COMMIT. While a ring change or a flush freezes the copies, it waits without the
// lock that the change needs. The client could not repeat its transaction as easily as Write repeats a statement.
func (w *sqlWrite) run(ctx context.Context) error {
	limit := 2 * w.cfg.PhaseTimeout
	deadline := time.Now().Add(limit)
	for {
		changed := w.Inbox.Changed()
		err := w.attempt(ctx)
		if !isStale(err) {
			return err
		}
		if errors.Is(err, shard.ErrNotOwner) {
			w.Inbox.Suspect()
		}
		w.Inbox.Wake()
		stale := &shard.StaleViewError{Shard: w.shard, View: w.report.View()}
		if w.sent || time.Now().After(deadline) {
			return stale
		}
		released, err := w.Fleet.ReleaseView(w.tx, limit)
		if err != nil {
			return err
		}
		if !released || !feed.Await(ctx, changed, time.Until(deadline)) {
			return stale
		}
		row, err := w.tx.Exec(w.PrepareSQL(w.shard, false)) // the report keeps what was altered
		if err == nil {
			err = w.report.Prepared(row)
		}
		if err != nil {
			return err
		}
	}
}

// attempt is the write protocol of write.attempt, with one difference: the rows were changed before the lock was taken.
// That is harmless, because no reader sees them before COMMIT. And the view need not be checked, since it is the one
// that the shard has under the lock.
func (w *sqlWrite) attempt(ctx context.Context) error {
	w.changes, w.notices = w.changesOf(w.report), w.report.Notices()
	c := commit{Service: w.Service, loc: source{shard: w.shard, current: w.current()}}
	if w.changes.anyKeyspace(c.loc.current.Switching) {
		return c.stale()
	}
	if len(w.changes.keys) == 0 {
		return w.send(false)
	}
	if err := w.locate(ctx, &c); err != nil {
		return err
	}

	intent := w.Cache.BeginWrite(ctx, nil)
	if err := c.add(intent, w.changes.keys); err != nil {
		return intent.Finish(err)
	}
	err := intent.Poison()
	c.sentAt = time.Now()
	switch {
	case err == nil:
		err = w.send(false)
	case c.mayEnqueue(err):
		failpoint.At(failpoint.Remembering)
		err = enqueueResult(w.send(true), err)
	}
	return c.finish(ctx, intent, err)
}

// locate completes c with the view that the transaction holds, and its topology.
func (w *sqlWrite) locate(ctx context.Context, c *commit) error {
	if w.report.View() == (shard.View{}) {
		if err := origin.HoldView(w.tx, w.report); err != nil {
			return err
		}
	}
	loc, view := &c.loc, w.report.View()
	by := w.Rule.Topologies.At(view.Epoch)
	if by == nil { // the lock holds the view for another session too
		var err error
		if view, by, err = w.History.View(ctx, w.shard); err != nil {
			return fmt.Errorf("asking shard %s for its view: %w", w.shard, err)
		}
	}
	loc.View, loc.By = view, by
	failpoint.At(failpoint.Fenced)
	// These are the cases in which rowroute.Rule finds no topology to act by.
	changesKind := func(ks *keyspace.Keyspace) bool { return by.OnHome(ks) != loc.current.OnHome(ks) }
	if view.Epoch > loc.current.Epoch || w.changes.anyKeyspace(changesKind) {
		return c.stale()
	}
	c.redirected = slices.ContainsFunc(w.changes.keys, func(k keyspace.Key) bool {
		i := loc.current.RowShard(&k)
		return i == ring.None || loc.current.Shards[i].Name != w.shard
	})
	return nil
}

// send sends COMMIT, with withOutbox after adding the keys to the outbox.
func (w *sqlWrite) send(withOutbox bool) (err error) {
	failpoint.At(failpoint.Committing)
	if w.sent = true; withOutbox {
		err = origin.CommitWithOutbox(w.tx, w.changes.keys)
	} else {
		err = w.tx.Commit("")
	}
	if w.committed = err == nil; w.committed {
		failpoint.At(failpoint.Committed)
	}
	return err
}

// unacknowledged is the error of a transaction that is committed, or may be. It does not wrap a cause whose type would
// say otherwise.
func unacknowledged(err error) error {
	if err == nil || errors.Is(err, shard.ErrOutcomeUnknown) {
		return err
	}
	return fmt.Errorf("%w: %v", shard.ErrOutcomeUnknown, err)
}
