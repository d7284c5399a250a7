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

// commitAfterReport runs the way AfterReport. undo is what the session must be sent first.
func (r *run) commitAfterReport(b *Branch, undo string) error {
	if err := r.Checks.WithoutGate(b.Shard(), &undo); err != nil {
		return r.refused(b, err)
	}
	mayHaveWritten := r.Effects.Has(bind.Writes) || r.alters() || b.HasReported()
	var early *earlyPoison
	if mayHaveWritten {
		early = r.poisonEarly(b)
		defer early.end()
		b.TakeRows()
		backend.Query(b.Backend, undo+r.prepareSQL(b), backend.Collect) // behind the client's last statement
		b.AskDrawnIDs(false)
		if r.reliesOnReads(b) {
			b.SendRecheck()
		}
	}
	err := b.Recheck()
	if err == nil && mayHaveWritten {
		err = b.report.Prepared(b.TakeLastRow())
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
	if b.HasReported() && !r.Explicit {
		r.gates.avoid(r.Last, r.deps.Runner.Now(), r.Operands.placesOf(b.notices.all))
	}
	defer r.Task.Restore(r.Task.Shield())
	if r.Chain {
		return r.commitReported(b, "commit and chain", early)
	}
	return r.commitReported(b, "commit", early)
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
	err := b.Exec(sql)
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
	if !t.run.Task.OnLoop(func() { row, err = t.b.execForService(sql) }) {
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
