package ddl

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
)

var (
	// markLocksStatement makes the shard remember the transaction's locks before an audited statement.
	markLocksStatement = wire.Own("select ringside.mark_locks()")
	// judgeLocksStatement fails if the statement since the mark has taken a table lock ($1) or a row lock ($2) that
	// every shard would need.
	judgeLocksStatement = wire.Own("select ringside.judge_locks($1, $2)")
	// newTableLocksStatement returns the array of such table locks that the statement since the mark has taken.
	newTableLocksStatement = wire.Own("select pg_catalog.convert_to(ringside.new_table_locks()::pg_catalog.text, 'UTF8')")
	// requireLocksStatement fails unless the transaction has the locks $1, a result of newTableLocksStatement.
	requireLocksStatement = wire.Own(
		"select ringside.require_locks(pg_catalog.convert_from($1, 'UTF8')::pg_catalog.text[])")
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

// newLockAudit returns the audit for code that may take the given locks, or nil if none is needed.
func newLockAudit(locks bind.HiddenLocks) *lockAudit {
	a := lockAudit{tables: locks&bind.HiddenTableLock != 0, rows: locks&bind.HiddenRowLock != 0}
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

// judgeRows is judge for a statement that may run DDL. That may be repeated on the other shards, and take its table
// locks there too. So judgeRows only asks which those are, and the caller must see to them.
func (a *lockAudit) judgeRows(s *backend.Backend) (taken tableLocks) {
	if a == nil {
		return taken
	}
	if a.rows {
		s.Post(judgeLocksStatement, wire.BinaryArguments(wire.Bool(false), wire.Bool(true)))
	}
	if a.tables {
		taken.answer = s.Ask(newTableLocksStatement)
	}
	return taken
}

// tableLocks are the table locks that a statement has taken on one shard, and that every shard needs. Its methods may
// be called once that shard has answered. The zero value has none.
type tableLocks struct {
	// answer is that of newTableLocksStatement, or nil if the shard was not asked.
	answer *backend.Answer
}

// exist reports whether there are any.
func (l tableLocks) exist() bool { return l.answer != nil && string(l.answer.Rows[0][0]) != "{}" }

// require sends s, a session on another shard, the statement that fails unless it has the same locks. It does not wait.
func (l tableLocks) require(s *backend.Backend) {
	if l.exist() {
		s.Post(requireLocksStatement, wire.BinaryArguments(l.answer.Rows[0][0]))
	}
}

// refuse returns an error (0A000) if there are any. Call it if the statement is not repeated on the other shards.
func (l tableLocks) refuse() error {
	if !l.exist() {
		return nil
	}
	return sqlerr.Refuse(sqlerr.NotSupported, "Take the lock by a LOCK statement of its own, before the code.",
		"the statement needs several shards: its code has taken locks on one shard only: %s", l.answer.Rows[0][0])
}
