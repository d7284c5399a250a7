package ddl

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

var (
	// markLocksStatement makes the shard remember the transaction's locks before an audited statement.
	markLocksStatement = wire.Own("select ringside.mark_locks()")
	// judgeLocksStatement fails if the statement since the mark has taken a table lock ($1) or a row lock ($2) that
	// every shard would need.
	judgeLocksStatement = wire.Own("select ringside.judge_locks($1, $2)")
)

// lockAudit fails a statement whose code has taken, on its shard alone, a lock that every shard needs. It reads the
// server's whole lock table, so only code that contains the keywords of such a lock gets one. The methods of a nil
// *lockAudit send nothing.
type lockAudit struct {
	// tables is true if the statement must fail if it has taken table locks that stop the writes of a sharded table.
	tables bool
	// rows is true if the statement must fail if it has taken row locks in a reference table that keep other rows from
	// referring to the locked ones.
	rows bool
}

// newLockAudit returns the audit for code that may take the given locks, or nil if none is needed. showsDDL is true if
// the code may contain DDL. Its table locks are then not audited, since the shard cannot tell those of LOCK from those
// of the DDL.
func newLockAudit(locks bind.HiddenLocks, showsDDL bool) *lockAudit {
	a := lockAudit{tables: locks&bind.HiddenTableLock != 0 && !showsDDL, rows: locks&bind.HiddenRowLock != 0}
	if !a.tables && !a.rows {
		return nil
	}
	return &a
}

// mark sends s the statement that remembers the locks held before the audited statement. It does not wait.
func (a *lockAudit) mark(s *backend.Backend) {
	if a != nil {
		s.Post(markLocksStatement, wire.NoArguments)
	}
}

// judge sends s the statement that fails if the audited statement has taken a forbidden lock. It does not wait.
func (a *lockAudit) judge(s *backend.Backend) {
	if a != nil {
		s.Post(judgeLocksStatement, wire.BinaryArguments(wire.Bool(a.tables), wire.Bool(a.rows)))
	}
}
