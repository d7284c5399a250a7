package commit

import (
	"cmp"
	"context"
	"errors"

	"ringside/internal/panics"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file commits a branch whose report the sidecar has seen, so that the row service can invalidate around COMMIT.

// commitAfterReport runs the way AfterReport. stopped says that the checks of BehindChecks have failed before.
func (r *run) commitAfterReport(b *Branch, stopped bool) error {
	if stopped {
		if err := r.undoChecks(b); err != nil {
			return r.refused(b, err)
		}
	}
	var err error
	var early *earlyPoison
	if r.Effects.Has(bind.Writes) || r.alters() || b.HasReported() {
		early = r.poisonEarly(b)
		defer early.end()
		err = r.prepare(b, stopped)
	} else {
		err = b.Recheck()
	}
	if err == nil {
		err = r.Checks.DrawnIDs()
	}
	if err != nil {
		return r.refused(b, err)
	}
	if err := cmp.Or(r.Checks.BeforeCommit(b.Shard()), r.Task.Interrupted()); err != nil {
		return err
	}
	defer r.Task.Restore(r.Task.Shield())
	if r.Chain {
		return r.commitReported(b, "commit and chain", early)
	}
	return r.commitReported(b, "commit", early)
}

// prepare makes a transaction ready for COMMIT, behind the client's last statement, and takes its report.
func (r *run) prepare(b *Branch, stopped bool) error {
	isPlain := r.Plain && !r.alters() && !stopped
	var checks span
	running := b.Busy()
	b.TakeRows()
	if isPlain {
		checks = r.preparePlainly(b)
	} else {
		checks = r.prepareFully(b, r.Watched && !stopped)
	}
	err := r.finishPreparing(b)
	if !r.wasStopped(b, checks, running, err) {
		r.result.Plain = isPlain && err == nil
		return err
	}
	if err := r.undoChecks(b); err != nil {
		return err
	}
	return r.prepare(b, true)
}

// prepareFully sends Rows.PrepareSQL, and returns the check that precedes it if the last statement is watched.
func (r *run) prepareFully(b *Branch, watched bool) (checks span) {
	if watched {
		b.SendTriggersOn() // which no rollback to the savepoint may take back
		b.Post(commitSavepointStatement, wire.NoArguments)
		checks.from = b.Next()
		b.Post(endWatchStatement, wire.NoArguments)
		checks.until = b.Next()
	}
	b.sendWithTriggers(r.prepareSQL(b))
	return checks
}

func (r *run) finishPreparing(b *Branch) error {
	b.AskDrawnIDs(false)
	if r.reliesOnReads(b) {
		b.SendRecheck()
	}
	if err := b.Recheck(); err != nil {
		return err
	}
	return b.report.Prepared(b.TakeLastRow())
}

// prepareSQL has the deferred guard fence the transaction, and asks for the shard's view.
func (r *run) prepareSQL(b *Branch) string {
	return r.deps.Rows.PrepareSQL(b.Shard(), r.alters())
}

// commitReported commits, and has the row service invalidate around that what the shard has reported. early may be nil.
func (r *run) commitReported(b *Branch, sql string, early *earlyPoison) error {
	if !b.HasReported() {
		if err := r.sendCommit(b, sql); err != nil || !b.HasReported() {
			return err
		}
		return r.invalidateCommitted(b) // COMMIT itself has written, for a held cursor
	}
	r.deps.Counts.InvalidatingCommits++
	var err error
	r.Task.Offload(func(ctx context.Context) {
		tx := clientTx{run: r, b: b, commit: sql}
		if commit := early.await(); commit != nil {
			err = commit(ctx, tx, &b.report)
		} else {
			err = r.deps.Rows.CommitSQL(ctx, b.Shard(), tx, &b.report)
		}
	})
	r.noteInvalidated(b)
	return err
}

// sendCommit runs sql, which ends with COMMIT. If the session ends before the answer, the outcome is unknown.
func (r *run) sendCommit(b *Branch, sql string) error {
	switch {
	case b.Lost() != nil:
		return b.Lost()
	case b.Status() != wire.StatusOpen:
		return sqlerr.ErrFailedTransaction // the server would answer COMMIT with ROLLBACK
	}
	backend.Query(b.Backend, sql, backend.Discard)
	committed := b.Next()
	surveys := len(r.Branches) == 1 && !r.Chain && !b.HasReported() // an invalidation is not to wait for that
	if surveys {
		b.SendAfterCommit()
	}
	err := b.Settle()
	if surveys && (err == nil || b.Fault().At >= committed) {
		r.result.Surveyed, err = true, nil
	}
	if err == nil || b.Lost() != nil {
		r.result.Final = true
	}
	if err != nil && b.Lost() != nil {
		return outcomeUnknown(b.Lost())
	}
	return err
}

// clientTx implements origin.ClientTx for the goroutine that runs the row service's commit.
type clientTx struct {
	run    *run
	b      *Branch
	commit string
}

func (t clientTx) Exec(sql string) ([][]byte, error) {
	var row [][]byte
	var err error
	if !t.run.Task.OnLoop(func() { row, err = t.run.execForService(t.b, sql) }) {
		return nil, sqlerr.ErrStopped
	}
	return row, err
}

func (t clientTx) Commit(before string) error {
	sql := t.commit
	if before != "" {
		sql = before + "; " + sql
	}
	var err error
	if !t.run.Task.OnLoop(func() { err = t.run.sendCommit(t.b, sql) }) {
		return outcomeUnknown(sqlerr.ErrStopped)
	}
	return err
}

// invalidateCommitted invalidates what branches have reported. It does so for all at once, so that they share a flush.
func (r *run) invalidateCommitted(branches ...*Branch) error {
	var all panics.Group
	errs := make([]error, len(branches))
	r.Task.Offload(func(ctx context.Context) {
		for i, b := range branches {
			if b.HasReported() {
				all.Go(func() { errs[i] = r.deps.Rows.CommittedSQL(ctx, b.Shard(), &b.report) })
			}
		}
		all.Wait()
	})
	err := cmp.Or(errs...)
	for _, b := range branches {
		r.noteInvalidated(b)
		b.report.Reset()
	}
	if err != nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
		return outcomeUnknown(err)
	}
	return err
}

// noteInvalidated follows the row service's work on a branch's report.
func (r *run) noteInvalidated(b *Branch) {
	r.result.Invalidated = append(r.result.Invalidated, ShardReport{Shard: b.Shard(), Report: b.report})
}
