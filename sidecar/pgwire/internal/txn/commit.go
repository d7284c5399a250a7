package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/panics"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
)

// committer commits a transaction. This file and gate.go have what one shard needs; twophase.go has the rest.
type committer struct{ *Transaction }

// commit ends the transaction in its sessions, and with chain begins the next in the current one. A nil result may be
// acknowledged: no reader of any sidecar can be given a row that the transaction has replaced (promise P3).
func (x committer) commit(chain bool) error {
	if err := x.checkUniqueAtCommit(); err != nil {
		return err
	}
	s := x.current
	if x.committing = true; x.effects.Has(bind.Alters) {
		if err := x.watchMigration(x.sessions()...); err != nil { // before the transaction holds any view
			return err
		}
		if err := x.ddl.beforeCommit(x.Transaction); err != nil {
			return x.explainRefusal(s, err)
		}
		x.poisonCatalog()
	}
	if len(x.others) > 0 {
		if err := x.noteFinalSettings(); err != nil {
			return err
		}
		return x.commitAcross(chain)
	}
	return x.commitIn(s, chain)
}

// commitIn is commit for the one session that may have changed rows.
func (x committer) commitIn(s *Session, chain bool) error {
	if s.committing = true; !s.Busy() && x.checkIsOld() {
		if err := x.recheck(s); err != nil {
			return x.explainRefusal(s, err)
		}
	}
	undo := ""
	if way := x.wayOf(s); way != afterPreparing && !chain {
		if stopped, err := x.commitAtOnce(s, way); !stopped {
			return err
		}
		undo = undoGateSQL
	}
	if undo != "" && x.routed.outdated { // see setFence
		return errFenced(s.Shard())
	}
	if err := x.c.batch.watch.checkAfterGate(&undo); err != nil {
		return x.explainRefusal(s, err)
	}
	mayHaveWritten := x.effects.Has(bind.Writes|bind.Alters) || s.hasReported()
	var early *earlyPoison
	if mayHaveWritten {
		early = x.poisonEarly(s)
		defer early.end()
		s.TakeRows()
		backend.Query(s.Backend, undo+x.prepareSQL(s), backend.Collect) // behind the client's last statement
		x.ids.ask(s)
		if x.reliesOnReads(s) {
			s.sendRecheck()
		}
	}
	err := x.recheck(s)
	if err == nil && mayHaveWritten {
		err = s.report.Prepared(s.TakeLastRow())
	}
	if err == nil {
		err = x.ids.check(x.Transaction)
	}
	if err != nil {
		return x.explainRefusal(s, err)
	}
	if err := cmp.Or(x.watchMigration(s), x.c.task.Interrupted()); err != nil {
		return err
	}
	if s.hasReported() && !x.explicit {
		x.m.gates.avoid(x.last, x.m.now(), x.operands.placesOf(s.notices.all))
	}
	defer x.c.task.Restore(x.c.task.Shield())
	if chain {
		return x.commitPrepared(s, "commit and chain", early)
	}
	return x.commitPrepared(s, "commit", early)
}

// reliesOnReads reports whether the claims of s must be checked again once the guard holds its locks. The guard knows
// nothing of a row that was only read or locked.
func (x committer) reliesOnReads(s *Session) bool {
	return x.explicit && len(s.claims.Keys) > 1 || len(x.others) > 0 && s.claims.Any()
}

// prepareSQL has the deferred guard fence the transaction, and asks for the shard's view.
func (x committer) prepareSQL(s *Session) string {
	return x.m.deps.Rows.PrepareSQL(s.Shard(), x.effects.Has(bind.Alters))
}

// commitPrepared commits, and has the row service invalidate around that what the shard has reported. early may be nil.
func (x committer) commitPrepared(s *Session, sql string, early *earlyPoison) error {
	if !s.hasReported() {
		return s.commit(sql)
	}
	x.m.deps.Counts.InvalidatingCommits++
	var err error
	x.c.task.Offload(func(ctx context.Context) {
		tx := clientTx{task: &x.c.task, s: s, commit: sql}
		if commit := early.await(); commit != nil {
			err = commit(ctx, tx, &s.report)
		} else {
			err = x.m.deps.Rows.CommitSQL(ctx, s.Shard(), tx, &s.report)
		}
	})
	x.deferAcknowledgement(s)
	return err
}

// commit runs sql, which ends with COMMIT. If the session ends before the answer, the outcome is unknown.
func (s *Session) commit(sql string) error {
	switch {
	case s.Lost() != nil:
		return s.Lost()
	case s.Status() != wire.StatusOpen:
		return sqlerr.ErrFailedTransaction // the server would answer COMMIT with ROLLBACK
	}
	err := s.Exec(sql)
	if err == nil || s.Lost() != nil {
		s.client.batch.Unmark()
	}
	if err != nil && s.Lost() != nil {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, s.Lost())
	}
	return err
}

// clientTx implements origin.ClientTx for the goroutine that runs the row service's commit.
type clientTx struct {
	task   *task.Task
	s      *Session
	commit string
}

func (t clientTx) Exec(sql string) ([][]byte, error) {
	var row [][]byte
	var err error
	if !t.task.OnLoop(func() { row, err = t.s.execForService(sql) }) {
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
	if !t.task.OnLoop(func() { err = t.s.commit(sql) }) {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, sqlerr.ErrStopped)
	}
	return err
}

// invalidateUnwrapped handles keys that a statement has reported although it looked like a read, as one of a view that
// calls a function. The change is committed, and has not been acknowledged.
func (x committer) invalidateUnwrapped() error {
	if !x.wroteUnwrapped() {
		return nil
	}
	x.c.batch.Unmark()
	return x.invalidateCommitted(x.sessions()...)
}

func (tx *Transaction) wroteUnwrapped() bool {
	return !tx.open() && (tx.current.hasReported() || slices.ContainsFunc(tx.others, (*Session).hasReported))
}

// invalidateCommitted invalidates what sessions have reported. It does so for all at once, so that they share a flush.
func (x committer) invalidateCommitted(sessions ...*Session) error {
	var all panics.Group
	errs := make([]error, len(sessions))
	x.c.task.Offload(func(ctx context.Context) {
		for i, s := range sessions {
			if s.hasReported() {
				all.Go(func() { errs[i] = x.m.deps.Rows.CommittedSQL(ctx, s.Shard(), &s.report) })
			}
		}
		all.Wait()
	})
	err := cmp.Or(errs...)
	for _, s := range sessions {
		x.deferAcknowledgement(s)
		s.report.Reset()
	}
	if err != nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, err)
	}
	return err
}

// deferAcknowledgement takes over from a session's report when the client may be told of the commit, and which
// flushes it need not wait for again.
func (x committer) deferAcknowledgement(s *Session) {
	x.migration.noteFlushed(s, x.m.deps.Keyspaces)
	x.ack.include(&s.report)
}

// acknowledgement is what must pass between a commit and telling the client of it.
type acknowledgement struct {
	notBefore time.Time // until then a sidecar may serve a near copy of the committed rows; zero: none does
	waits     []func()  // return when no sidecar serves a copy that the commit could not delete
}

// include adds what a report says must pass.
func (a *acknowledgement) include(r *origin.Report) {
	if t := r.NotBefore(); t.After(a.notBefore) {
		a.notBefore = t
	}
	a.waits = append(a.waits, r.Waits()...)
}

// await holds no session. A request to cancel does not end it, since the transaction is committed.
func (a acknowledgement) await(c *Client) {
	for _, wait := range a.waits {
		c.task.Offload(func(context.Context) { wait() })
	}
	if !a.notBefore.IsZero() {
		c.task.WaitAtMost(a.notBefore.Sub(c.m.now()), func() bool { return c.task.Gone })
	}
}

var keptSinceStatement = wire.Own(origin.KeptSinceSQL)

// explainRefusal tells the two reasons apart for which the guard refuses a row of another shard. If no rows have left
// the shard since the transaction began, repeating it would not help.
func (x committer) explainRefusal(s *Session, err error) error {
	refusal, ok := errors.AsType[*sqlerr.ConflictError](err)
	if !ok || refusal.ByCheck || refusal.Cause.Code != sqlerr.NotOwner ||
		refusal.Cause.ConstraintName == origin.OldSnapshot || x.m.topology().ChangingTable() != nil {
		return err
	}
	x.rollback()
	if s.checkSince(keptSinceStatement, x.began) != nil {
		return err
	}
	return sqlerr.Refuse(sqlerr.NotSupported,
		"Its statements, triggers and functions must keep to rows of the same shard key.",
		"the transaction has changed a row on %s that belongs on another shard: %s", s.Shard(), refusal.Cause.Message)
}
