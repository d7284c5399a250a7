package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file commits a transaction that has sessions on several shards. The row service has the two phases.

// commitAcross is commit for such a transaction. The sessions that have changed nothing commit last, so that their
// locks cover the writes, and a listener that they notify finds the rows.
func (x committer) commitAcross(chain bool) error {
	if x.prelude.overflowed {
		return errPreludeOverflow
	}
	if err := x.recheck(x.current); err != nil { // the others must not hold their views while its statement runs
		return x.explainRefusal(x.current, err)
	}
	if !chain {
		if done, err := x.commitOneWriter(); done {
			return err
		}
	}
	var next [][][]byte
	if chain {
		var err error
		if next, err = x.current.Fetch(beginAgainStatement); err != nil {
			return err
		}
	}
	beat := startHeartbeat(x.m, x.sessions())
	defer beat.stop()
	writers, oneByOne, err := x.fenceBranches(beat)
	if err == nil {
		err = x.watchMigration(writers...)
	}
	if err = cmp.Or(err, x.c.task.Interrupted()); err != nil {
		return err
	}
	rest := slices.DeleteFunc(x.sessions(), func(s *Session) bool { return slices.Contains(writers, s) })
	for _, s := range rest {
		if s.Lost() != nil {
			return s.Lost() // and with it the locks on what the transaction has read
		}
		s.report.Reset()
	}
	defer x.c.task.Restore(x.c.task.Shield())
	switch {
	case len(writers) == 0:
	case len(writers) == 1:
		err = x.commitPrepared(writers[0], "commit", nil)
	case oneByOne:
		err = x.commitOneByOne(writers[0], writers[1:])
	default:
		err = x.commitInTwoPhases(writers)
	}
	if err != nil {
		return err
	}
	x.c.batch.Unmark()
	if err = x.commitPlainly(rest); err != nil && len(writers) == 0 {
		return err
	}
	if err == nil && chain {
		err = x.current.Exec(string(next[0][0]))
	}
	return afterChanges(err)
}

// afterChanges restates an error that has followed the commit of a transaction's changes.
func afterChanges(err error) error {
	if err != nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: its changes are committed, but: %v", shard.ErrOutcomeUnknown, err)
	}
	return err
}

// fenceBranches runs the deferred checks on all shards. It returns the sessions that have written, the deciding one
// first, each of which holds its shard's view. If they are several, they have passed the barrier. A transaction that
// has only read costs no round trip.
func (x committer) fenceBranches(beat *heartbeat) (writers []*Session, oneByOne bool, err error) {
	sessions := x.sessions()
	for _, s := range x.others {
		x.prelude.replay(s)
	}
	if !x.effects.Has(bind.Writes|bind.Alters) && !slices.ContainsFunc(sessions, (*Session).hasReported) {
		return nil, false, nil
	}
	prepared := make([]bool, len(sessions))
	for i, s := range sessions {
		// A branch that was sent a write has the lock for which the shard would otherwise search all of pg_locks.
		byID := s.effects.Has(bind.Opaque|bind.Alters) || s.hasReported() || s.effects.Has(bind.Writes) && !s.undone
		s.TakeRows()
		x.ids.ask(s)
		backend.Query(s.Backend, origin.FenceBranchSQL(x.m.cfg.LockWait, byID), backend.Collect)
		// The heartbeat goes on until all have answered, so the idle limit of a prepared branch does not strike before.
		if prepared[i] = s.likelyWriter() && !x.effects.Has(bind.Alters); prepared[i] {
			x.sendPrepareAfterFence(s)
		}
	}
	barrier := tryBarrier(sessions)
	decider := x.sendEarlyDecision(sessions)
	for _, s := range sessions {
		s.sendRecheck() // the guard knows nothing of a row that was only read or locked
	}
	if err := x.settleBranches(sessions); err != nil {
		return nil, false, err
	}
	facts, rows := make([]branchFacts, len(sessions)), make([][][][]byte, len(sessions))
	for i, s := range sessions {
		if rows[i] = s.TakeRows(); len(rows[i]) == 0 {
			return nil, false, fmt.Errorf("shard %s has not described its branch", s.Shard())
		}
		if last := len(rows[i]) - 1; s == decider {
			s.decision.row, rows[i] = rows[i][last], rows[i][:last]
		}
		state, err := origin.ParseBranchState(rows[i][0])
		if err != nil {
			return nil, false, err
		}
		facts[i] = s.facts(x.m.topology(), state)
	}
	how, err := planCommit(facts)
	if noRoom, ok := errors.AsType[noRoomError](err); ok {
		err = explainNoRoom(onShard(sessions, noRoom.shard))
	}
	if err == nil {
		err = x.ids.check(x.Transaction)
	}
	if err != nil {
		return nil, false, err
	}
	for _, i := range how.writers {
		writers = append(writers, sessions[i])
	}
	if len(writers) > 1 {
		if err := barrier.pass(x.Transaction, writers); err != nil {
			return nil, false, err
		}
	}
	for _, i := range how.writers {
		if beat.exclude(sessions[i]); !prepared[i] {
			x.sendPrepareAfterFence(sessions[i])
		}
	}
	if decider != nil && (len(writers) < 2 || writers[0] != decider) {
		decider.undoDecision()
	}
	err = x.settleBranches(sessions)
	for _, i := range how.writers {
		if s := sessions[i]; err == nil {
			all := append(rows[i], s.TakeRows()...)
			err = s.report.Prepared(all[len(all)-1])
		}
	}
	return writers, how.oneByOne, err
}

var maxPreparedStatement = wire.Own("show max_prepared_transactions")

func explainNoRoom(s *Session) error {
	rows, err := s.Fetch(maxPreparedStatement)
	if err != nil {
		return err
	}
	return noRoomError{s.Shard()}.forClient(string(rows[0][0]) == "0")
}

func (x committer) sendPrepareAfterFence(s *Session) {
	backend.Query(s.Backend, origin.AfterFenceSQL(x.prepareSQL(s)), backend.Collect)
}

// settleBranches is settleEach for checks before the commit. It returns the first error, as the client is to get it.
func (x committer) settleBranches(sessions []*Session) error {
	for i, err := range settleEach(sessions) {
		if err != nil {
			return x.explainRefusal(sessions[i], err)
		}
	}
	return nil
}

// execEach runs statements[i], unless it is empty, in sessions[i], all in one round trip. The statements end
// transactions, which a server does with the tag ROLLBACK and no error if the transaction has failed.
func execEach(sessions []*Session, statements []string) []error {
	for i, s := range sessions {
		s.TakeTag()
		if s.unconfirmed = false; statements[i] != "" {
			backend.Query(s.Backend, statements[i], backend.Discard)
		}
	}
	errs := settleEach(sessions)
	for i, s := range sessions {
		switch {
		case statements[i] == "":
			errs[i] = nil // the loss of that session shows when it is next used
		case errs[i] == nil && s.TakeTag() == "ROLLBACK":
			errs[i] = sqlerr.ErrFailedTransaction
		}
	}
	return errs
}

// commitPlainly commits sessions that have changed no rows, in one round trip.
func (x committer) commitPlainly(sessions []*Session) (first error) {
	for i, err := range execEach(sessions, slices.Repeat([]string{"commit"}, len(sessions))) {
		if err != nil && sessions[i].Lost() != nil {
			err = fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, err) // it may have had a NOTIFY
		}
		first = cmp.Or(first, err)
	}
	if slices.ContainsFunc(sessions, (*Session).hasReported) { // COMMIT itself has written, for a held cursor
		return cmp.Or(x.invalidateCommitted(sessions...), first)
	}
	return first
}

// commitInTwoPhases commits the writers atomically. The first one decides.
func (x committer) commitInTwoPhases(writers []*Session) (err error) {
	x.c.front.CommitsInTwoPhases()
	branches := make([]origin.Branch, len(writers))
	for i, s := range writers {
		tx := branchTx{clientTx{task: &x.c.task, s: s, commit: "commit"}}
		branches[i] = origin.Branch{Shard: s.Shard(), Tx: tx, Report: &s.report}
	}
	if slices.ContainsFunc(writers, (*Session).hasReported) {
		x.m.deps.Counts.InvalidatingCommits++
	}
	each := func(statements []string) []error {
		done := make(chan []error, 1)
		if !x.c.task.OnLoop(func() { done <- execEachDurably(writers, statements) }) {
			return slices.Repeat([]error{sqlerr.ErrStopped}, len(branches))
		}
		errs := <-done
		for i := range errs {
			errs[i] = explainUnprepared(branches[i].Shard, errs[i])
		}
		return errs
	}
	x.c.task.Offload(func(ctx context.Context) { err = x.m.deps.Rows.CommitBranches(ctx, branches, each) })
	for _, s := range writers {
		x.deferAcknowledgement(s)
	}
	if err != nil && !errors.Is(err, shard.ErrOutcomeUnknown) && x.effects.Has(maySet) {
		x.undoSettings(writers[1:])
	}
	return err
}

// explainUnprepared adds the cure to a server's refusal to prepare a transaction.
func explainUnprepared(shard string, err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
	case pg.Routine == "MarkAsPreparing" && (pg.Code == sqlerr.OutOfMemory || pg.Code == sqlerr.WrongState):
		return noRoomError{shard}.forClient(pg.Code == sqlerr.WrongState)
	case pg.Code == sqlerr.NotSupported:
		return sqlerr.Refuse(sqlerr.NotSupported, "Do that on the home shard only, or in a transaction of its own.",
			"the transaction has changed several shards and needs a two-phase commit, but on %s: %s", shard, pg.Message)
	}
	return err
}

// undoSettings follows an aborted two-phase commit. A session keeps what SET has done once it has prepared, whatever
// becomes of the transaction.
func (x committer) undoSettings(prepared []*Session) {
	for _, s := range prepared {
		if s.isIdle() {
			if s.settings = unknownSettings; s.configure(x.c.settings) != nil {
				s.Close()
			}
		}
	}
}

// commitOneByOne commits DDL on one shard after the other. The flushes come last: a reader could fill a flushed
// keyspace from a shard that has not committed.
func (x committer) commitOneByOne(last *Session, others []*Session) error {
	var done []string
	var failed error
	for _, s := range others {
		if err := s.commitDurably("commit"); err != nil {
			failed = failedOn(s.Shard(), done, err)
			break
		}
		done = append(done, s.Shard())
	}
	if failed == nil {
		if err := x.commitPrepared(last, "commit", nil); errors.Is(err, shard.ErrOutcomeUnknown) {
			failed = err
		} else if err != nil {
			failed = failedOn(last.Shard(), done, err)
		}
	}
	if failed != nil {
		for _, s := range x.sessions() {
			if !s.isIdle() && s.Exec("rollback") != nil { // its locks would hold up the flush
				s.Close()
			}
		}
	}
	return cmp.Or(failed, x.invalidateCommitted(others[:len(done)]...))
}
