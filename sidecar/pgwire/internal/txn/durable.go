package txn

import (
	"cmp"
	"fmt"

	"ringside/internal/pgpool"
	"ringside/internal/sql/sqlerr"
	"ringside/shard"
)

// This file keeps a commit on several shards from going on with a step that a failover could undo. The client's
// settings may skip the wait for a synchronous standby, and a wait that is cancelled ends with only a warning.

// takeUnconfirmed returns an error if the session has warned of a cancelled wait since s.unconfirmed was cleared.
func (s *Session) takeUnconfirmed() error {
	if !s.unconfirmed {
		return nil
	}
	s.unconfirmed = false
	return &shard.DownError{Shard: s.Shard(), Err: pgpool.ErrNotDurable}
}

// commitDurably is commit for a commit that other shards will follow.
func (s *Session) commitDurably(sql string) error {
	s.unconfirmed = false
	if err := s.commit(pgpool.SynchronousSQL + "; " + sql); err != nil {
		return err
	}
	if err := s.takeUnconfirmed(); err != nil {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, err)
	}
	return nil
}

// execEachDurably is execEach for the steps of a two-phase commit.
func execEachDurably(sessions []*Session, statements []string) []error {
	errs := execEach(sessions, statements)
	for i, s := range sessions {
		errs[i] = cmp.Or(errs[i], s.takeUnconfirmed())
	}
	return errs
}

// branchTx is the clientTx of a branch of a two-phase commit.
type branchTx struct{ clientTx }

func (t branchTx) Commit(before string) error {
	var err error
	if !t.task.OnLoop(func() { err = t.s.commitDurably(before + "; " + t.commit) }) {
		return fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, sqlerr.ErrStopped)
	}
	return err
}
