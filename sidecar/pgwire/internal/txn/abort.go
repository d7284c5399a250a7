package txn

import (
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

// freeLocks does in all sessions of a failed transaction what an error does on one server: it undoes the work since the
// client's last savepoint, and so frees those locks. The error has done that in one session at most, and there only as
// far as a savepoint of the sidecar's. freeLocks reports whether all sessions can still serve ROLLBACK TO.
func (tx *Transaction) freeLocks() bool {
	undone := len(tx.others) == 0 && tx.current.Status() == wire.StatusFailed && !tx.current.saved
	if undone || tx.prelude.overflowed || len(tx.m.topology().Shards) == 1 {
		return true
	}
	defer tx.c.task.Restore(tx.c.task.Shield())
	last := tx.prelude.lastSavepoint()
	sessions := tx.sessions()
	for _, s := range sessions {
		_ = s.Settle() // the client has the first error
		if s.replayed <= last {
			continue // it has done nothing since
		}
		s.later = nil
		if last < 0 {
			s.replayed = len(tx.prelude.steps) // no ROLLBACK TO can succeed
			backend.Query(s.Backend, "rollback and chain", backend.Discard)
			continue
		}
		tx.prelude.replay(s) // it may have a later savepoint of the same name, which the client has released
		undo := "rollback to " + syntax.Quote(tx.prelude.steps[last].plan.Name)
		backend.Query(s.Backend, undo, backend.Discard)
	}
	return settleAll(sessions) == nil
}

// lastSavepoint returns the index of the client's innermost open savepoint, or -1.
func (p *prelude) lastSavepoint() int {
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
