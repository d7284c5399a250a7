package pgwire

import (
	"cmp"
	"fmt"

	"ringside/internal/pgpool"
	"ringside/shard"
)

// This file keeps a commit on several shards from going on with a step that a failover could undo. The client's
// settings may skip the wait for a synchronous standby, and a wait that is cancelled ends with only a warning.

// takeUnconfirmed returns an error if the session has warned of a cancelled wait since be.unconfirmed was cleared.
func (be *backend) takeUnconfirmed() error {
	if !be.unconfirmed {
		return nil
	}
	be.unconfirmed = false
	return &shard.DownError{Shard: be.shard, Err: pgpool.ErrNotDurable}
}

// commitDurably is sendCommit for a commit that other shards will follow.
func (w *worker) commitDurably(be *backend, sql string) error {
	be.unconfirmed = false
	if err := w.sendCommit(be, pgpool.SynchronousSQL+"; "+sql); err != nil {
		return err
	}
	if err := be.takeUnconfirmed(); err != nil {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, err)
	}
	return nil
}

// execEachDurably is execEach for the steps of a two-phase commit.
func (w *worker) execEachDurably(sessions []*backend, statements []string) []error {
	errs := w.execEach(sessions, statements)
	for i, be := range sessions {
		errs[i] = cmp.Or(errs[i], be.takeUnconfirmed())
	}
	return errs
}

// branchTx is the clientTx of a branch of a two-phase commit.
type branchTx struct{ clientTx }

func (t branchTx) Commit(before string) error {
	var err error
	if !t.w.onLoop(func() { err = t.w.commitDurably(t.be, before+"; "+t.commit) }) {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, errStopped)
	}
	return err
}
