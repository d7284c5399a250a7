package commit

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file runs the deferred checks on all shards, and learns which branches have written.

// fenced is what a branch has answered to Fence.
type fenced struct {
	state  origin.BranchState
	asked  bool     // it has been asked for its report
	report [][]byte // the answer
}

// fence takes one round trip. With it go the steps that the likely plan would need next.
func (r *run) fence() error {
	r.learnt = askedByFence
	r.startHeartbeat()
	r.catchUp()
	for _, b := range r.Branches {
		// A branch that was sent a write has the lock for which the shard would otherwise search all of pg_locks.
		keepsWrite := b.Effects.Has(bind.Writes) && !b.Undone
		byID := b.Effects.Has(bind.Opaque|bind.Alters) || b.HasReported() || keepsWrite
		b.TakeRows()
		b.AskDrawnIDs(false)
		b.sendWithTriggers(origin.FenceBranchSQL(r.cfg.LockWait, byID))
		// The heartbeat goes on until all have answered, so the idle limit that comes with a report does not strike before.
		if b.likelyWriter() && !r.alters() {
			r.askReport(b)
		}
	}
	r.tryBarrier()
	r.decider = r.sendEarlyDecision()
	for _, b := range r.Branches {
		b.SendRecheck() // the guard knows nothing of a row that was only read or locked
	}
	if err := r.settleChecks(); err != nil {
		return r.restateLockTimeout(err)
	}
	for _, b := range r.Branches {
		if err := b.takeFenceRows(); err != nil {
			return err
		}
	}
	return nil
}

// restateLockTimeout gives a deferred check that has waited for LockWait an error after which applications repeat. The
// check cannot wait longer, since the other branches keep snapshots and ring changes out meanwhile.
func (r *run) restateLockTimeout(err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pg.Code != sqlerr.LockNotAvailable || pg.Routine != "ProcessInterrupts" { // NOWAIT has another routine
		return err
	}
	restated := sqlerr.Refuse(sqlerr.Serialization, "Repeat the transaction, or raise postgres.lock_wait.",
		"could not serialize access: a deferred check has waited for a lock on %s for %v", r.result.RefusedBy, r.cfg.LockWait)
	restated.Where = pg.Where
	return restated
}

func (r *run) askReport(b *Branch) {
	b.fenced.asked = true
	backend.Query(b.Backend, origin.AfterFenceSQL(r.prepareSQL(b)), backend.Collect)
}

// takeFenceRows takes the branch's description, and its report and the early decision if it was asked for these.
func (b *Branch) takeFenceRows() (err error) {
	rows := b.TakeRows()
	if len(rows) == 0 {
		return fmt.Errorf("shard %s has not described its branch", b.Shard())
	}
	last := len(rows) - 1
	if b.decision.sql != "" {
		b.decision.row = rows[last]
		last--
	}
	if b.fenced.asked {
		b.fenced.report = rows[last]
	}
	b.fenced.state, err = origin.ParseBranchState(rows[0])
	return err
}

// completeFence makes up for what fence has guessed wrongly. Afterwards each writer has reported, and holds its shard's
// view. If they are several, they have passed the barrier.
func (r *run) completeFence(writers []*Branch) error {
	if err := r.Checks.DrawnIDs(); err != nil {
		return err
	}
	if len(writers) > 1 {
		if err := r.passBarrier(writers); err != nil {
			return err
		}
	}
	for _, b := range writers {
		r.heartbeat.exclude(b)
		if !b.fenced.asked {
			r.askReport(b)
		}
	}
	if r.decider != nil && (len(writers) < 2 || writers[0] != r.decider) {
		r.decider.undoDecision()
	}
	if err := r.settleChecks(); err != nil {
		return err
	}
	for _, b := range writers {
		if row := b.TakeLastRow(); row != nil {
			b.fenced.report = row
		}
		if err := b.report.Prepared(b.fenced.report); err != nil {
			return err
		}
		if err := r.Checks.BeforeCommit(b.Shard()); err != nil {
			return err
		}
	}
	return nil
}

var maxPreparedStatement = wire.Own("show max_prepared_transactions")

// explainNoRoom adds the cure to a noRoomError. It returns any other error as it is.
func (r *run) explainNoRoom(err error) error {
	noRoom, ok := errors.AsType[noRoomError](err)
	if !ok {
		return err
	}
	rows, err := r.on(noRoom.shard).Fetch(maxPreparedStatement)
	if err != nil {
		return err
	}
	return noRoom.forClient(string(rows[0][0]) == "0")
}
