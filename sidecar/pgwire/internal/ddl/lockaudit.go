package ddl

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

var (
	markLocksStatement  = wire.Own("select ringside.mark_locks()")
	judgeLocksStatement = wire.Own("select ringside.judge_locks($1, $2)")
)

// lockAudit fails a statement whose code has taken, on its shard alone, a lock that every shard needs. It reads the
// server's whole lock table, so only code with the words of such a lock gets one. The methods of nil send nothing.
type lockAudit struct{ tables, rows bool }

// newLockAudit passes over the table locks of code with DDL, since the shard cannot tell LOCK's from those of the DDL.
func newLockAudit(locks bind.HiddenLocks, showsDDL bool) *lockAudit {
	a := lockAudit{tables: locks&bind.HiddenTableLock != 0 && !showsDDL, rows: locks&bind.HiddenRowLock != 0}
	if !a.tables && !a.rows {
		return nil
	}
	return &a
}

func (a *lockAudit) mark(s *backend.Backend) {
	if a != nil {
		s.Post(markLocksStatement, wire.NoArguments)
	}
}

func (a *lockAudit) judge(s *backend.Backend) {
	if a != nil {
		s.Post(judgeLocksStatement, wire.BinaryArguments(wire.Bool(a.tables), wire.Bool(a.rows)))
	}
}
