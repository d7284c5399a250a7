package pgwire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/shard"
	"ringside/shard/origin"
)

// This file commits a transaction that has sessions on several shards. The row service has the two phases.

// commitAcross is commit for such a transaction. The sessions that have changed nothing commit last, so that their
// locks cover the writes, and a listener that they notify finds the rows.
func (w *worker) commitAcross(chain bool) error {
	tx := w.c.tx
	if tx.overflowed {
		return errPreludeOverflow
	}
	if err := w.confirm(tx.backend); err != nil { // the others must not hold their views while its statement runs
		return w.explainRefusal(tx.backend, err)
	}
	var next [][][]byte
	if chain {
		var err error
		if next, err = w.fetch(tx.backend, beginAgainStatement); err != nil {
			return err
		}
	}
	beat := startHeartbeat(w.e.loop, tx.sessions())
	defer beat.stop()
	writers, oneByOne, err := w.fenceBranches(beat)
	if err == nil {
		err = w.watchMigration(writers...)
	}
	if err = cmp.Or(err, w.interrupted()); err != nil {
		return err
	}
	rest := slices.DeleteFunc(tx.sessions(), func(be *backend) bool { return slices.Contains(writers, be) })
	for _, be := range rest {
		if be.lost != nil {
			return be.lost // and with it the locks on what the transaction has read
		}
		be.report.Reset()
	}
	defer w.shield()()
	switch {
	case len(writers) == 0:
	case len(writers) == 1:
		err = w.commitPrepared(writers[0], "commit")
	case oneByOne:
		err = w.commitOneByOne(writers[0], writers[1:])
	default:
		err = w.commitInTwoPhases(writers)
	}
	if err != nil {
		return err
	}
	w.batch.mark.valid = false
	if err = w.commitPlainly(rest); err != nil && len(writers) == 0 {
		return err
	}
	if err == nil && chain {
		err = w.exec(tx.backend, string(next[0][0]))
	}
	if err != nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: its changes are committed, but: %v", shard.ErrOutcomeUnknown, err)
	}
	return err
}

// fenceBranches runs the deferred checks on all shards. It returns the sessions that have written, the deciding one
// first, each of which holds its shard's view. A transaction that has only read costs no round trip.
func (w *worker) fenceBranches(beat *heartbeat) (writers []*backend, oneByOne bool, err error) {
	tx, sessions := w.c.tx, w.c.tx.sessions()
	for _, be := range tx.others {
		tx.replay(be)
	}
	if !tx.effects.Has(bind.Writes|bind.Alters) && !slices.ContainsFunc(sessions, (*backend).hasReported) {
		return nil, false, nil
	}
	for _, be := range sessions {
		byID := be.effects.Has(bind.Opaque|bind.Alters) || be.hasReported()
		be.rows = nil
		sendQuery(be, origin.FenceBranchSQL(w.e.cfg.QueryWait, byID), collect)
		w.sendRecheck(be) // the guard knows nothing of a row that was only read or locked
	}
	if err := w.settleBranches(sessions); err != nil {
		return nil, false, err
	}
	facts, home := make([]branchFacts, len(sessions)), w.e.deps.Topology.Current().Home()
	for i, be := range sessions {
		facts[i] = branchFacts{shard: be.shard, home: be.shard == home, effects: be.effects}
		if facts[i].BranchState, err = origin.ParseBranchState(be.takeLastRow()); err != nil {
			return nil, false, err
		}
	}
	plan, err := planCommit(facts)
	if err != nil {
		return nil, false, err
	}
	for _, i := range plan.writers {
		be := sessions[i]
		beat.exclude(be)
		writers = append(writers, be)
		sendQuery(be, origin.AfterFenceSQL(w.e.deps.Rows.PrepareSQL(be.shard, tx.effects.Has(bind.Alters))), collect)
	}
	err = w.settleBranches(writers)
	for _, be := range writers {
		if err == nil {
			err = be.takePrepared()
		}
	}
	return writers, plan.oneByOne, err
}

func (be *backend) hasReported() bool { return !be.report.Empty() }

// settleEach settles sessions in one round trip, and returns their errors.
func (w *worker) settleEach(sessions []*backend) []error {
	for _, be := range sessions {
		if be.unsynced {
			be.sync()
		}
	}
	errs := make([]error, len(sessions))
	for i, be := range sessions {
		errs[i] = w.settle(be)
	}
	return errs
}

// settleBranches is settleEach for checks before the commit. It returns the first error, as the client is to get it.
func (w *worker) settleBranches(sessions []*backend) error {
	for i, err := range w.settleEach(sessions) {
		if err != nil {
			return w.explainRefusal(sessions[i], err)
		}
	}
	return nil
}

// execEach runs statements[i], unless it is empty, in sessions[i], all in one round trip. The statements end
// transactions, which a server does with the tag ROLLBACK and no error if the transaction has failed.
func (w *worker) execEach(sessions []*backend, statements []string) []error {
	for i, be := range sessions {
		if be.tag, be.unconfirmed = "", false; statements[i] != "" {
			sendQuery(be, statements[i], discard)
		}
	}
	errs := w.settleEach(sessions)
	for i, be := range sessions {
		switch {
		case statements[i] == "":
			errs[i] = nil // the loss of that session shows when it is next used
		case errs[i] == nil && be.tag == "ROLLBACK":
			errs[i] = errFailedTransaction
		}
	}
	return errs
}

// commitPlainly commits sessions that have changed no rows, in one round trip.
func (w *worker) commitPlainly(sessions []*backend) (first error) {
	for i, err := range w.execEach(sessions, slices.Repeat([]string{"commit"}, len(sessions))) {
		if err != nil && sessions[i].lost != nil {
			err = fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, err) // it may have had a NOTIFY
		}
		first = cmp.Or(first, err)
	}
	if slices.ContainsFunc(sessions, (*backend).hasReported) { // COMMIT itself has written, for a held cursor
		return cmp.Or(w.invalidateCommitted(sessions...), first)
	}
	return first
}

// commitInTwoPhases commits the writers atomically. The first one decides.
func (w *worker) commitInTwoPhases(writers []*backend) (err error) {
	branches := make([]origin.Branch, len(writers))
	for i, be := range writers {
		tx := branchTx{clientTx{w: w, be: be, commit: "commit"}}
		branches[i] = origin.Branch{Shard: be.shard, Tx: tx, Report: &be.report}
	}
	if slices.ContainsFunc(writers, (*backend).hasReported) {
		w.e.counts.invalidatingCommits++
	}
	each := func(statements []string) []error {
		done := make(chan []error, 1)
		if !w.onLoop(func() { done <- w.execEachDurably(writers, statements) }) {
			return slices.Repeat([]error{errStopped}, len(branches))
		}
		errs := <-done
		for i := range errs {
			errs[i] = explainUnprepared(branches[i].Shard, errs[i])
		}
		return errs
	}
	w.offload(func(ctx context.Context) { err = w.e.deps.Rows.CommitBranches(ctx, branches, each) })
	for _, be := range writers {
		w.deferAcknowledgement(be)
	}
	if err != nil && !errors.Is(err, shard.ErrOutcomeUnknown) && w.c.tx.effects.Has(maySet) {
		w.undoSettings(writers[1:])
	}
	return err
}

// explainUnprepared adds the cure to a server's refusal to prepare a transaction.
func explainUnprepared(shard string, err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
	case pg.Routine == "MarkAsPreparing" && (pg.Code == stateOutOfMemory || pg.Code == stateWrongState):
		return errNoRoomToPrepare(shard)
	case pg.Code == stateNotSupported:
		return refuse(stateNotSupported, "Do that on the home shard only, or in a transaction of its own.",
			"the transaction has changed several shards and needs a two-phase commit, but on %s: %s", shard, pg.Message)
	}
	return err
}

// undoSettings follows an aborted two-phase commit. A session keeps what SET has done once it has prepared, whatever
// becomes of the transaction.
func (w *worker) undoSettings(prepared []*backend) {
	for _, be := range prepared {
		if be.status == statusIdle {
			if be.settings = unknownSettings; w.configure(be, w.c.settings) != nil {
				be.Close()
			}
		}
	}
}

// commitOneByOne commits DDL on one shard after the other. The flushes come last: a reader could fill a flushed
// keyspace from a shard that has not committed.
func (w *worker) commitOneByOne(last *backend, others []*backend) error {
	var done []string
	var failed error
	for _, be := range others {
		if err := w.commitDurably(be, "commit"); err != nil {
			failed = failedOn(be.shard, done, err)
			break
		}
		done = append(done, be.shard)
	}
	if failed == nil {
		if err := w.commitPrepared(last, "commit"); errors.Is(err, shard.ErrOutcomeUnknown) {
			failed = err
		} else if err != nil {
			failed = failedOn(last.shard, done, err)
		}
	}
	if failed != nil {
		for _, be := range w.c.tx.sessions() {
			if be.status != statusIdle && w.exec(be, "rollback") != nil { // its locks would hold up the flush
				be.Close()
			}
		}
	}
	return cmp.Or(failed, w.invalidateCommitted(others[:len(done)]...))
}
