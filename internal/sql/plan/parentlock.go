package plan

import (
	"cmp"

	"ringside/internal/sql/bind"
)

// ParentLock describes a lock that must stop new children of a reference table, or its readers, and so is needed on
// every copy.
type ParentLock struct {
	Table  string // empty: the statement takes none
	Method Method // that takes it
}

func (p *planner) parentLockOf(s *Statement) (lock ParentLock) {
	for _, name := range s.names.KeyLocked {
		if r, known := p.schema.Lookup(p.path, name.Schema, name.Name); known && !s.explains {
			lock.Table = cmp.Or(lock.Table, p.schema.ParentIn(r.Relation))
			if s.blocksReaders && r.Placement == bind.PlacedReference {
				lock.Table = cmp.Or(lock.Table, name.String())
			}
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
