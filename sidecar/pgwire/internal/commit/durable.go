package commit

import (
	"cmp"

	"ringside/internal/pgpool"
	"ringside/internal/sql/sqlerr"
	"ringside/shard"
)

// This file keeps a commit on several shards from going on with a step that a failover could undo. The client's
// settings may skip the wait for a synchronous standby, and a wait that is cancelled ends with only a warning.

// takeUnconfirmed returns an error if the session has warned of a cancelled wait since b.unconfirmed was cleared.
func (b *Branch) takeUnconfirmed() error {
	if !b.unconfirmed {
		return nil
	}
	b.unconfirmed = false
	return &shard.DownError{Shard: b.Shard(), Err: pgpool.ErrNotDurable}
}

// commitDurably is sendCommit for a commit that other shards will follow.
func (r *run) commitDurably(b *Branch, sql string) error {
	b.unconfirmed = false
	if err := r.sendCommit(b, pgpool.SynchronousSQL+"; "+sql); err != nil {
		return err
	}
	if err := b.takeUnconfirmed(); err != nil {
		return outcomeUnknown(err)
	}
	return nil
}

// execEachDurably is execEach for the steps of a two-phase commit.
func execEachDurably(branches []*Branch, statements []string) []error {
	errs := execEach(branches, statements)
	for i, b := range branches {
		errs[i] = cmp.Or(errs[i], b.takeUnconfirmed())
	}
	return errs
}

// branchTx is the clientTx of a branch of a two-phase commit.
type branchTx struct{ clientTx }

func (t branchTx) Commit(before string) error {
	var err error
	if !t.run.Task.OnLoop(func() { err = t.run.commitDurably(t.b, before+"; "+t.commit) }) {
		return outcomeUnknown(sqlerr.ErrStopped)
	}
	return err
}
