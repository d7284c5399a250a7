package plan

import (
	"cmp"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
)

// ParentLock describes a lock that must stop new children of a reference table, and so is needed on every copy.
type ParentLock struct {
	Table  string // empty: the statement takes none
	Method Method // that takes it
}

// noteKeyLocks notes the relations that a query locks FOR UPDATE. No weaker lock conflicts with that of a foreign key.
func (a *analyzer) noteKeyLocks(q *ast.SelectStmt) {
	for _, clause := range q.LockingClause {
		if clause.GetLockingClause().Strength == ast.LockClauseStrength_LCS_FORUPDATE {
			var names bind.Names
			names.NoteChange(&ast.SelectStmt{FromClause: q.FromClause, LockingClause: []*ast.Node{clause}})
			a.keyLocked = append(a.keyLocked, names.Locked...)
		}
	}
}

func (p *planner) parentLockOf(s *Statement) (lock ParentLock) {
	for _, name := range s.keyLocked {
		if r, known := p.schema.Lookup(p.path, name.Schema, name.Name); known && !s.explains {
			lock.Table = cmp.Or(lock.Table, p.schema.ParentIn(r.Relation))
		}
	}
	switch {
	case lock.Table == "", s.Effects.Has(bind.UsesCursor | bind.SessionState):
	case s.method == Lock:
		lock.Method = Lock
	case s.method == Scatter, s.method == Insert:
		lock.Method = Scatter
	}
	return lock
}
