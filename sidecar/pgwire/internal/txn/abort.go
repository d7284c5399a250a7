package txn

import (
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// freeLocks rolls every session of a failed transaction back to the client's last savepoint, or to the start if there
// is none. That frees the locks taken since then, as an error does on one server. The error itself has done so in one
// session at most, and there perhaps only as far as a savepoint of the sidecar's. freeLocks waits for the sessions, and
// reports false if one has failed to roll back. It does nothing, and reports true, if the cluster has one shard or the
// transaction's record of savepoints and settings has overflowed.
func (tx *Transaction) freeLocks() bool {
	undone := len(tx.others) == 0 && tx.current.Status() == wire.StatusFailed && !tx.current.inOwnSavepoint
	if undone || tx.replayed.overflowed || len(tx.m.topology().Shards) == 1 {
		return true
	}
	defer tx.c.task.Restore(tx.c.task.Shield())
	last := tx.replayed.lastSavepoint()
	sessions := tx.sessions()
	for _, s := range sessions {
		// The client gets only the first error.
		_ = s.Settle()
		if s.replayed <= last {
			// This session has done nothing since the savepoint.
			continue
		}
		s.deferred = nil
		if last < 0 {
			// Without a savepoint no ROLLBACK TO can succeed, so the session needs no further steps.
			s.replayed = len(tx.replayed.steps)
			backend.Query(s.Backend, "rollback and chain", backend.Discard)
			continue
		}
		// The session may still have a later savepoint of the same name, which the client has released.
		tx.replayed.replay(s)
		undo := "rollback to " + syntax.Quote(tx.replayed.steps[last].plan.Name)
		backend.Query(s.Backend, undo, backend.Discard)
	}
	return settleAll(sessions) == nil
}

// lastSavepoint returns the index in p.steps, the transaction's recorded BEGIN, SET and savepoint statements, of the
// SAVEPOINT that set the client's innermost open savepoint. It returns -1 if none is open.
func (p *replayedStatements) lastSavepoint() int {
	open := []int{-1}
	for i, step := range p.steps {
		st := step.plan
		if st == nil {
			continue
		}
		named := len(open) - 1
		for st.Kind != plan.Savepoint && named > 0 && p.steps[open[named]].plan.Name != st.Name {
			named--
		}
		switch {
		case st.Kind == plan.Savepoint:
			open = append(open, i)
		case st.Kind == plan.Release && named > 0:
			open = open[:named]
		case st.Kind == plan.RollbackTo && named > 0:
			open = open[:named+1]
		}
	}
	return open[len(open)-1]
}
