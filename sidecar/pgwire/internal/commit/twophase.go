package commit

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/sqlerr"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file commits a transaction that has branches on several shards. The row service has the two phases.

// commitTogether runs a plan whose writers, if it has any, have been through Fence.
func (r *run) commitTogether(p Plan) error {
	writers, last := r.onEach(p.Writers), r.onEach(p.Last)
	r.startHeartbeat()
	r.catchUp()
	var err error
	if r.learnt == askedByFence {
		err = r.completeFence(writers)
	}
	if err = cmp.Or(err, r.Task.Interrupted(), firstLost(last)); err != nil {
		return err
	}
	for _, b := range last {
		b.report.Reset()
	}
	defer r.Task.Restore(r.Task.Shield())
	switch p.Kind {
	case OneWriter:
		err = r.commitReported(writers[0], "commit", nil)
	case TwoPhases:
		err = r.commitInTwoPhases(writers)
	}
	if err != nil {
		return err
	}
	r.result.Final = true
	if err = r.commitUnchanged(last); err != nil && len(writers) == 0 {
		return err
	}
	if err == nil && r.Chain {
		err = r.Branches[0].Exec(r.BeginNext)
	}
	return afterChanges(err)
}

// execEach runs statements[i], unless it is empty, in branches[i], all in one round trip. The statements end
// transactions, which a server does with the tag ROLLBACK and no error if the transaction has failed.
func execEach(branches []*Branch, statements []string) []error {
	for i, b := range branches {
		b.TakeTag()
		b.unconfirmed = false
		if statements[i] != "" {
			backend.Query(b.Backend, statements[i], backend.Discard)
		}
	}
	errs := backend.SettleEach(branches)
	for i, b := range branches {
		switch {
		case statements[i] == "":
			errs[i] = nil // the loss of that session shows when it is next used
		case errs[i] == nil && b.TakeTag() == "ROLLBACK":
			errs[i] = sqlerr.ErrFailedTransaction
		}
	}
	return errs
}

// commitUnchanged commits branches that have changed no rows, in one round trip.
func (r *run) commitUnchanged(branches []*Branch) (first error) {
	for i, err := range execEach(branches, slices.Repeat([]string{"commit"}, len(branches))) {
		if err != nil && branches[i].Lost() != nil {
			err = outcomeUnknown(err) // it may have had a NOTIFY
		}
		first = cmp.Or(first, err)
	}
	if slices.ContainsFunc(branches, (*Branch).HasReported) { // COMMIT itself has written, for a held cursor
		return cmp.Or(r.invalidateCommitted(branches...), first)
	}
	return first
}

// commitInTwoPhases commits the writers atomically. The first one decides.
func (r *run) commitInTwoPhases(writers []*Branch) (err error) {
	r.result.TwoPhases = true
	branches := make([]origin.Branch, len(writers))
	for i, b := range writers {
		tx := branchTx{clientTx{run: r, b: b, commit: "commit"}}
		branches[i] = origin.Branch{
			Shard: b.Shard(), Tx: tx, Report: &b.report, Changed: b.Changed, PrepareAs: b.fenced.state.PrepareAs,
		}
	}
	if slices.ContainsFunc(writers, (*Branch).HasReported) {
		r.deps.Counts.InvalidatingCommits++
	}
	each := func(statements []string) []error {
		done := make(chan []error, 1)
		if !r.Task.OnLoop(func() { done <- execEachDurably(writers, statements) }) {
			return slices.Repeat([]error{sqlerr.ErrStopped}, len(branches))
		}
		errs := <-done
		for i := range errs {
			errs[i] = explainUnprepared(branches[i].Shard, errs[i])
		}
		return errs
	}
	r.Task.Offload(func(ctx context.Context) { err = r.deps.Rows.CommitBranches(ctx, branches, each) })
	for _, b := range writers {
		r.noteInvalidated(b)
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
