package pgwire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"ringside/internal/panics"
	"ringside/internal/sql/bind"
	"ringside/shard"
	"ringside/shard/origin"
)

// commit ends the transaction in its sessions by sql, which is COMMIT or COMMIT AND CHAIN. A nil result may be
// acknowledged: no reader of any sidecar can be given a row that the transaction has replaced (promise P3).
func (w *worker) commit(sql string) error {
	tx, be := w.c.tx, w.c.tx.backend
	if tx.committing = true; tx.effects.Has(bind.Alters) {
		if err := w.watchMigration(tx.sessions()...); err != nil { // before the transaction holds any view
			return err
		}
		if err := tx.ddl.beforeCommit(w); err != nil {
			return w.explainRefusal(be, err)
		}
	}
	if len(tx.others) > 0 {
		return w.commitAcross(sql != "commit")
	}
	mayHaveWritten := tx.effects.Has(bind.Writes|bind.Alters) || !be.report.Empty()
	if mayHaveWritten {
		w.sendPrepare(be) // behind the client's last statement, which saves a round trip
		if tx.explicit && len(be.claims.keys) > 1 {
			w.sendRecheck(be) // the guard knows nothing of a row that was only read or locked
		}
	}
	err := w.confirm(be)
	if err == nil && mayHaveWritten {
		err = be.takePrepared()
	}
	if err != nil {
		return w.explainRefusal(be, err)
	}
	if err := cmp.Or(w.watchMigration(be), w.interrupted()); err != nil {
		return err
	}
	defer w.shield()()
	return w.commitPrepared(be, sql)
}

// sendPrepare has the deferred guard fence the transaction, and asks for the shard's view.
func (w *worker) sendPrepare(be *backend) {
	be.rows = nil
	sendQuery(be, w.e.deps.Rows.PrepareSQL(be.shard, w.c.tx.effects.Has(bind.Alters)), collect)
}

func (be *backend) takePrepared() error { return be.report.Prepared(be.takeLastRow()) }

func (be *backend) takeLastRow() (row [][]byte) {
	if len(be.rows) > 0 {
		row = be.rows[len(be.rows)-1]
	}
	be.rows = nil
	return row
}

// commitPrepared commits, and has the row service invalidate around that what the shard has reported.
func (w *worker) commitPrepared(be *backend, sql string) error {
	if be.report.Empty() {
		return w.sendCommit(be, sql)
	}
	w.e.counts.invalidatingCommits++
	var err error
	w.offload(func(ctx context.Context) {
		err = w.e.deps.Rows.CommitSQL(ctx, be.shard, clientTx{w: w, be: be, commit: sql}, &be.report)
	})
	w.deferAcknowledgement(be)
	return err
}

// sendCommit runs sql, which ends with COMMIT. If the session ends before the answer, the outcome is unknown.
func (w *worker) sendCommit(be *backend, sql string) error {
	switch {
	case be.lost != nil:
		return be.lost
	case be.status != statusOpen:
		return errFailedTransaction // the server would answer COMMIT with ROLLBACK
	}
	err := w.exec(be, sql)
	if err == nil || be.lost != nil {
		w.batch.mark.valid = false
	}
	if err != nil && be.lost != nil {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, be.lost)
	}
	return err
}

// clientTx implements origin.ClientTx for the goroutine that runs the row service's commit.
type clientTx struct {
	w      *worker
	be     *backend
	commit string
}

var errStopped = errors.New("the sidecar stops")

func (t clientTx) Exec(sql string) ([][]byte, error) {
	var row [][]byte
	var err error
	if !t.w.onLoop(func() {
		sendQuery(t.be, sql, collect)
		err = t.w.settle(t.be)
		row = t.be.takeLastRow()
	}) {
		return nil, errStopped
	}
	return row, err
}

func (t clientTx) Commit(before string) error {
	sql := t.commit
	if before != "" {
		sql = before + "; " + sql
	}
	var err error
	if !t.w.onLoop(func() { err = t.w.sendCommit(t.be, sql) }) {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, errStopped)
	}
	return err
}

// invalidateUnwrapped handles keys that a statement has reported although it looked like a read, as one of a view that
// calls a function. The change is committed, and has not been acknowledged.
func (w *worker) invalidateUnwrapped(be *backend) error {
	if w.c.tx.open() || be.report.Empty() {
		return nil
	}
	w.batch.mark.valid = false
	return w.invalidateCommitted(be)
}

// invalidateCommitted invalidates what sessions have reported. It does so for all at once, so that they share a flush.
func (w *worker) invalidateCommitted(sessions ...*backend) error {
	var all panics.Group
	errs := make([]error, len(sessions))
	w.offload(func(ctx context.Context) {
		for i, be := range sessions {
			if !be.report.Empty() {
				all.Go(func() { errs[i] = w.e.deps.Rows.CommittedSQL(ctx, be.shard, &be.report) })
			}
		}
		all.Wait()
	})
	err := cmp.Or(errs...)
	for _, be := range sessions {
		w.deferAcknowledgement(be)
		be.report.Reset()
	}
	if err != nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, err)
	}
	return err
}

// deferAcknowledgement takes over from a session's report when the client may be told of the commit, and which
// flushes it need not wait for again.
func (w *worker) deferAcknowledgement(be *backend) {
	w.c.tx.migration.noteFlushed(be, w.e.deps.Keyspaces)
	if t := be.report.NotBefore(); t.After(w.notBefore) {
		w.notBefore = t
	}
	w.waits = append(w.waits, be.report.Waits()...)
}

// awaitOutbox returns when no sidecar serves a copy that the commit could not delete. It holds no session meanwhile.
func (w *worker) awaitOutbox() {
	for _, wait := range w.waits {
		w.offload(func(context.Context) { wait() })
	}
	w.waits = nil
}

// awaitNearLease returns when no sidecar serves a near copy of the committed rows. The sessions are released by then.
// A request to cancel does not end the wait, since the transaction is committed.
func (w *worker) awaitNearLease() {
	if w.notBefore.IsZero() {
		return
	}
	c, over := w.c, false
	timer := w.e.loop.AfterFunc(w.notBefore.Sub(w.e.loop.Now()), func() {
		over = true
		c.wake()
	})
	for !over && !c.gone {
		w.suspend()
	}
	timer.Stop()
	w.notBefore = time.Time{}
}

var keptSinceStatement = ownStatement(origin.KeptSinceSQL)

// explainRefusal tells the two reasons apart for which the guard refuses a row of another shard. If no rows have left
// the shard since the transaction began, repeating it would not help.
func (w *worker) explainRefusal(be *backend, err error) error {
	refusal, ok := errors.AsType[*conflictError](err)
	t := w.e.deps.Topology.Current()
	if !ok || refusal.byCheck || refusal.cause.Code != stateNotOwner ||
		refusal.cause.ConstraintName == origin.OldSnapshot || t.ChangingTable() != nil {
		return err
	}
	w.rollback()
	age := w.e.loop.Now().Sub(w.c.tx.began) + recheckAfter // with a margin for the way there
	w.sendRecheck(be)
	be.run(keptSinceStatement, int8Argument(uint64(age.Milliseconds())), verify)
	if w.settle(be) != nil {
		return err
	}
	return refuse(stateNotSupported, "Its statements, triggers and functions must keep to rows of the same shard key.",
		"the transaction has changed a row on %s that belongs on another shard: %s", be.shard, refusal.cause.Message)
}
