package pgwire

import (
	"math"
	"slices"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
)

// parametersOf counts the values that a statement which is no query is bound to.
func parametersOf(st *exec.Statement) int {
	if st.Is(plan.ExplainRoute) {
		return max(len(st.Types), min(st.Plan.Parameters, math.MaxUint16))
	}
	return len(st.Types)
}

// endsTransaction reports whether a failed transaction accepts the statement.
func endsTransaction(st *exec.Statement) bool {
	return st.Is(plan.Commit) || st.Is(plan.Rollback) || st.Is(plan.RollbackTo) ||
		st.Is(plan.Refused) && st.Plan.Tag == plan.PrepareTag
}

// statements are the prepared statements of one client, by the names that it gave them.
//
// A change takes effect at once, since a pipeline may use it before the server has answered. A journal lets the worker
// revert the changes of messages that the server then skips, or that are repeated.
type statements struct {
	unnamed *exec.Statement
	named   map[string]*exec.Statement
	size    int // bytes of the named ones

	journal []change
	dropped int // entries that the journal has had before
}

// change is what a name stood for before it was set.
type change struct {
	name string
	was  *exec.Statement
}

// bytes returns the memory of the statements: a text and its shape each.
func (s *statements) bytes() int {
	if s.unnamed == nil {
		return 2 * s.size
	}
	return 2 * (s.size + len(s.unnamed.SQL))
}

func (s *statements) get(name []byte) *exec.Statement {
	if len(name) == 0 {
		return s.unnamed
	}
	return s.named[string(name)]
}

// set gives a name to st, or with nil frees it.
func (s *statements) set(name string, st *exec.Statement) {
	if was := s.exchange(name, st); was != st {
		s.journal = append(s.journal, change{name, was})
	}
}

func (s *statements) exchange(name string, st *exec.Statement) (was *exec.Statement) {
	if name == "" {
		was = s.unnamed
		s.unnamed = st
		return was
	}
	if was = s.named[name]; was != nil {
		s.size -= len(name) + len(was.SQL)
		delete(s.named, name)
	}
	if st != nil {
		if s.named == nil {
			s.named = map[string]*exec.Statement{}
		}
		s.size += len(name) + len(st.SQL)
		s.named[name] = st
	}
	return was
}

func (s *statements) freeNamed() {
	for name := range s.named {
		s.set(name, nil)
	}
}

// version identifies the present state for revert.
func (s *statements) version() int { return s.dropped + len(s.journal) }

// mayName checks a new named statement against those that the client has.
func (s *statements) mayName(name []byte, size int, cfg *Config) error {
	switch {
	case s.get(name) != nil:
		return sqlerr.Refuse(sqlerr.DuplicateStatement, "", "prepared statement %q already exists", name)
	case len(s.named) >= cfg.MaxStatements:
		return sqlerr.Refuse(sqlerr.LimitExceeded, cureOfStatements+"max_statements.",
			"a client can have at most %d prepared statements", cfg.MaxStatements)
	case s.size+len(name)+size > cfg.MaxMessage:
		return sqlerr.Refuse(sqlerr.LimitExceeded, cureOfStatements+"max_message.",
			"the prepared statements of a client can have at most %d bytes", cfg.MaxMessage)
	}
	return nil
}

// lookUp is get with the server's error.
func (s *statements) lookUp(name []byte) (*exec.Statement, error) {
	st := s.get(name)
	switch {
	case st != nil:
		return st, nil
	case len(name) == 0:
		return nil, sqlerr.Refuse(sqlerr.NoStatement, "", "unnamed prepared statement does not exist")
	}
	return nil, sqlerr.Refuse(sqlerr.NoStatement, "", "prepared statement %q does not exist", name)
}

// revert takes back the changes since version, as far as the journal has them.
func (s *statements) revert(version int) {
	kept := min(max(version-s.dropped, 0), len(s.journal))
	for _, c := range slices.Backward(s.journal[kept:]) {
		s.exchange(c.name, c.was)
	}
	s.journal = slices.Delete(s.journal, kept, len(s.journal))
}

// commit makes all changes final.
func (s *statements) commit() {
	const maxSpareJournal = 4
	s.dropped += len(s.journal)
	if s.journal = slices.Delete(s.journal, 0, len(s.journal)); cap(s.journal) > maxSpareJournal {
		s.journal = nil
	}
}
