package pgwire

import (
	"math"
	"slices"

	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
)

// parametersOf returns how many parameter values the Bind of st, a control statement such as SET or EXPLAIN (ROUTE),
// must have.
func parametersOf(st *exec.Statement) int {
	if st.Is(plan.ExplainRoute) {
		return max(len(st.Types), min(st.Plan.Parameters, math.MaxUint16))
	}
	return len(st.Types)
}

// endsTransaction reports whether st is one of the statements that a failed transaction still accepts: COMMIT,
// ROLLBACK, ROLLBACK TO or PREPARE TRANSACTION.
func endsTransaction(st *exec.Statement) bool {
	return st.Is(plan.Commit) || st.Is(plan.Rollback) || st.Is(plan.RollbackTo) ||
		st.Is(plan.Refused) && st.Plan.Tag == plan.PrepareTag
}

// statements are the prepared statements of one client, by the names that it gave them.
//
// A change takes effect at once, since a pipeline may use it before the server has answered. A journal lets the worker
// revert the changes of messages that the server then skips, or that are retried.
type statements struct {
	// unnamed is the statement with the empty name, or nil if there is none.
	unnamed *exec.Statement
	// named has the client's prepared statements that have a name, by that name.
	named map[string]*exec.Statement
	// size is the bytes of the names and texts of the named statements.
	size int

	// journal has the changes to the client's prepared statements that can still be undone, oldest first.
	journal []change
	// committedChanges counts the changes to the prepared statements that have become final, and so were removed from
	// the journal, the list of those that can be undone. Its sum with the journal's length is the present version.
	committedChanges int
}

// change is an entry of the journal, by which one call of statements.set can be undone.
type change struct {
	// name is the statement name that was set or freed. It is empty for the unnamed statement.
	name string
	// was is the statement that had the name before, or nil if the name was free.
	was *exec.Statement
}

// bytes returns an estimate of the statements' memory, which counts each text twice: as it is, and as the copy without
// literals that the scanner makes.
func (s *statements) bytes() int {
	if s.unnamed == nil {
		return 2 * s.size
	}
	return 2 * (s.size + len(s.unnamed.SQL))
}

// get returns the statement that has name, or nil if there is none. The empty name stands for the unnamed statement.
func (s *statements) get(name []byte) *exec.Statement {
	if len(name) == 0 {
		return s.unnamed
	}
	return s.named[string(name)]
}

// set stores the prepared statement st under name, or frees name if st is nil. It notes the change in the journal, so
// that revert can undo it.
func (s *statements) set(name string, st *exec.Statement) {
	if was := s.exchange(name, st); was != st {
		s.journal = append(s.journal, change{name, was})
	}
}

// exchange stores the prepared statement st under name, or frees name if st is nil, and returns the statement that had
// the name. It keeps no record by which the change could be undone.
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

// freeNamed frees all named statements, as DEALLOCATE ALL does. The unnamed statement stays.
func (s *statements) freeNamed() {
	for name := range s.named {
		s.set(name, nil)
	}
}

// version returns a number that identifies the present state of the client's prepared statements. Passing it to revert
// undoes the changes made since.
func (s *statements) version() int { return s.committedChanges + len(s.journal) }

// checkNewName returns an error if the client may not prepare a statement of size bytes under name: the name is taken,
// or the statement would exceed a limit of cfg.
func (s *statements) checkNewName(name []byte, size int, cfg *Config) error {
	switch {
	case s.get(name) != nil:
		return sqlerr.Refuse(sqlerr.DuplicateStatement, "", "prepared statement %q already exists", name)
	case len(s.named) >= cfg.MaxStatements:
		return sqlerr.Refuse(sqlerr.LimitExceeded, statementsHintPrefix+"max_statements.",
			"a client can have at most %d prepared statements", cfg.MaxStatements)
	case s.size+len(name)+size > cfg.MaxMessage:
		return sqlerr.Refuse(sqlerr.LimitExceeded, statementsHintPrefix+"max_message.",
			"the prepared statements of a client can have at most %d bytes", cfg.MaxMessage)
	}
	return nil
}

// lookUp returns the statement that has name, or else the error that a server gives for an unknown statement.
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

// revert takes the client's prepared statements back to version, an earlier result of the method version. Changes that
// the method commit has made final stay.
func (s *statements) revert(version int) {
	kept := min(max(version-s.committedChanges, 0), len(s.journal))
	for _, c := range slices.Backward(s.journal[kept:]) {
		s.exchange(c.name, c.was)
	}
	s.journal = slices.Delete(s.journal, kept, len(s.journal))
}

// commit makes all changes so far to the client's prepared statements final, by emptying the journal from which revert
// would undo them. It has nothing to do with a transaction's COMMIT.
func (s *statements) commit() {
	const maxSpareJournal = 4
	s.committedChanges += len(s.journal)
	if s.journal = slices.Delete(s.journal, 0, len(s.journal)); cap(s.journal) > maxSpareJournal {
		s.journal = nil
	}
}
