package rows

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/cache"
	"ringside/internal/failpoint"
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
// last row. A nil result means: it is committed, and no reader of any sidecar can be given a row that it replaced,
// after r.NotBefore and r.Waits. The caller waits for both after it has released the session.
//
// After an error that wraps shard.ErrOutcomeUnknown it may be committed. After any other it is not, and the caller
// rolls back if it is still open. A *shard.StaleViewError says that a repetition may succeed, a
// *rowroute.CacheDownError that a cached copy could not be poisoned. Errors of tx are wrapped.
func (s *Service) CommitSQL(ctx context.Context, name string, tx origin.ClientTx, r *origin.Report) error {
	return s.commitSQL(ctx, &sqlWrite{Service: s, shard: name, tx: tx, report: r})
}

func (s *Service) commitSQL(ctx context.Context, w *sqlWrite) error {
	if failpoint.Without(failpoint.SQLCommit) {
		return w.tx.Commit("")
	}
	before := s.current()
	err := s.repeatWhileStale(ctx, w.attempt, w)
	if !w.committed && !errors.Is(err, shard.ErrOutcomeUnknown) {
		return publicError(err)
	}
	// If the outcome is unknown, this is better than nothing.
	return unacknowledged(errors.Join(err, s.invalidateCommitted(ctx, w.shard, w.unpoisoned(), w.report, before)))
}

// sqlWrite is the commit of a client's transaction on one shard.
type sqlWrite struct {
	*Service
	shard  string
	tx     origin.ClientTx
	report *origin.Report
	early  *earlyPoison // may be nil

	changes   sqlChanges
	notices   int  // that report had when changes was taken from it
	unclean   bool // it is a batch that may be committed, and some of its entries are not deleted
	sent      bool
	committed bool
}

// unpoisoned returns the changes that no poison has covered: keyspaces whose keys are not known, and rows that COMMIT
// itself has changed, as it does for a held cursor over a function that writes. An unclean batch is among them too.
func (w *sqlWrite) unpoisoned() sqlChanges {
	if w.unclean || w.report.Notices() != w.notices {
		return w.changesOf(w.report)
	}
	return sqlChanges{whole: w.changes.whole}
}

// repeatWhileStale makes attempts to commit one transaction until one has gone too far to be repeated. While a ring
// change or a flush freezes the copies, it waits without the lock that the change needs, on any of its shards. The
// client could not repeat its transaction as easily as Write repeats a statement.
func (s *Service) repeatWhileStale(
	ctx context.Context, attempt func(ctx context.Context, extra time.Duration) error, on ...*sqlWrite,
) error {
	frozen := freezeWait{limit: 2 * s.cfg.PhaseTimeout}
	for {
		changed := s.Inbox.Changed()
		extra, err := s.extendCommit(on)
		if err != nil {
			return err
		}
		if err = attempt(ctx, extra); !isStale(err) {
			return err
		}
		if errors.Is(err, shard.ErrNotOwner) {
			s.Inbox.Suspect()
		}
		s.Inbox.Wake()
		stale, named := errors.AsType[*shard.StaleViewError](err)
		if !named {
			stale = &shard.StaleViewError{Shard: on[0].shard, View: on[0].report.View()}
		}
		left := frozen.left(stale.View.Epoch, time.Now())
		if on[0].sent || left <= 0 {
			return stale
		}
		for _, w := range on {
			if released, err := s.Fleet.ReleaseView(w.tx, frozen.limit); err != nil {
				return err
			} else if !released {
				return stale
			}
		}
		if !s.freezeHasEnded(stale) && !feed.Await(ctx, changed, left) {
			return stale
		}
		for _, w := range on {
			row, err := w.tx.Exec(s.PrepareSQL(w.shard, false)) // the report keeps what was altered
			if err == nil {
				err = w.report.Prepared(row)
			}
			if err != nil {
				return err
			}
		}
	}
}

// freezeHasEnded reports whether the shard has left the freeze that a commit has met. No signal may follow then:
//
//  1. The transaction takes the shard's lock, and reads a view in phase Preparing.
//  2. A reconciler ends the freeze, which needs no lock, and this sidecar signals the new view.
//  3. The commit subscribes to changes, and finds its rows frozen by the view of step 1.
func (s *Service) freezeHasEnded(met *shard.StaleViewError) bool {
	view, _ := s.Fleet.Confirmation(met.Shard).View()
	return met.View.Phase == shard.Preparing && met.View.Less(view)
}

// begin finds the cached copies of the changed rows. The caller must finish the intent, unless c is nil: then there
// are no keys, or there is an error.
func (w *sqlWrite) begin(ctx context.Context, extra time.Duration) (c *commit, intent cache.Intent, err error) {
	w.changes, w.notices = w.changesOf(w.report), w.report.Notices()
	c = &commit{Service: w.Service, loc: source{shard: w.shard, current: w.current()}, client: w.report}
	c.loc.View, c.batch = w.report.View(), isBatch(len(w.changes.keys))
	if w.changes.anyKeyspace(c.loc.current.Switching) {
		return nil, intent, c.stale()
	}
	if len(w.changes.keys) == 0 {
		return nil, intent, nil
	}
	if err := w.locate(ctx, c); err != nil {
		return nil, intent, err
	}
	if extra == 0 && w.early.takeFor(c, w.changes.keys) {
		intent, c.poisoned = w.early.intent, true
	} else {
		intent = w.Cache.BeginBatch(ctx, extra)
		err = c.add(intent, w.changes.keys)
	}
	if err == nil {
		err = c.checkServers()
	}
	if err != nil {
		return nil, intent, intent.Finish(err)
	}
	return c, intent, nil
}

// attempt is the write protocol of write.attempt, with one difference: the rows were changed before the lock was taken.
// That is harmless, because no reader sees them before COMMIT. And the view need not be checked, since it is the one
// that the shard has under the lock.
func (w *sqlWrite) attempt(ctx context.Context, extra time.Duration) error {
	c, intent, err := w.begin(ctx, extra)
	if err != nil {
		return err
	}
	if c == nil {
		return w.send(false)
	}
	if c.poisoned {
		err = w.early.err
	} else {
		err = intent.Poison()
	}
	c.sentAt = time.Now()
	switch {
	case err == nil:
		err = w.send(false)
	case c.mayEnqueue(err):
		failpoint.At(failpoint.Remembering)
		err = enqueueResult(w.send(!c.batch), err)
	}
	return w.finish(ctx, c, intent, err)
}

// finish is commit.finish, which leaves the waits and what is left of a batch to w.
func (w *sqlWrite) finish(ctx context.Context, c *commit, intent cache.Intent, err error) error {
	err = c.finish(ctx, intent, err)
	w.report.Defer(c.notBefore)
	w.unclean = c.batch && (leavesCopies(err) || errors.Is(err, shard.ErrOutcomeUnknown))
	if c.batch && leavesCopies(err) {
		return nil
	}
	return err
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
	c.redirected = anyElsewhere(loc.current, w.shard, w.changes.keys)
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
