package pgwire

import (
	"crypto/sha256"
	"math"
	"slices"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
)

// statement is one SQL statement, of a Query or of a Parse, or one of the engine's own.
type statement struct {
	sql     []byte
	types   []uint32 // of its parameters, as declared
	scanned syntax.Scanned
	plan    *plan.Statement // nil: the text is empty, or the engine's own

	named     bool
	key       statementKey // of a named statement
	inferred  []uint32     // the types of its parameters, as that server has described them
	signature signature    // that the client was told at its Parse; 0 until the server has answered
	added     int          // parameters at the end that are the engine's own, and no part of the signature
}

// statementKey is equal for statements that may share one prepared statement.
type statementKey [16]byte

// keyOf includes the client's settings, because a server reads literals by them when it parses.
func keyOf(sql []byte, types []uint32, settings string) (key statementKey) {
	h := sha256.New()
	h.Write(appendText(appendTypes(nil, types), settings))
	h.Write(sql)
	copy(key[:], h.Sum(nil))
	return key
}

func ownStatement(sql string) *statement {
	return &statement{sql: []byte(sql), named: true, key: keyOf([]byte(sql), nil, "own")}
}

// parameters counts the values that a statement which is no query is bound to.
func (st *statement) parameters() int {
	if st.plan != nil && st.plan.Kind == plan.ExplainRoute {
		return max(len(st.types), min(st.plan.Parameters, math.MaxUint16))
	}
	return len(st.types)
}

// parameterTypes returns the best knowledge of the types in which the client sends its parameters.
func (st *statement) parameterTypes() []uint32 {
	if st.inferred != nil {
		return st.inferred
	}
	return st.types
}

// endsTransaction reports whether a failed transaction accepts the statement.
func (st *statement) endsTransaction() bool {
	return st.plan != nil &&
		(st.plan.Kind == plan.Commit || st.plan.Kind == plan.Rollback || st.plan.Kind == plan.RollbackTo)
}

// isQuery reports whether the statement's messages are passed on to a session. For all others the engine answers
// Parse, Bind and Describe itself, and acts at Execute.
func (st *statement) isQuery() bool { return st.plan != nil && st.plan.Kind == plan.Query }

// statements are the prepared statements of one client, by the names that it gave them.
//
// A change takes effect at once, since a pipeline may use it before the server has answered. A journal lets the worker
// revert the changes of messages that the server then skips, or that are repeated.
type statements struct {
	unnamed *statement
	named   map[string]*statement
	size    int // bytes of the named ones

	journal []change
	dropped int // entries that the journal has had before
}

// change is what a name stood for before it was set.
type change struct {
	name string
	was  *statement
}

func (s *statements) get(name []byte) *statement {
	if len(name) == 0 {
		return s.unnamed
	}
	return s.named[string(name)]
}

// set gives a name to st, or with nil frees it.
func (s *statements) set(name string, st *statement) {
	if was := s.exchange(name, st); was != st {
		s.journal = append(s.journal, change{name, was})
	}
}

func (s *statements) exchange(name string, st *statement) (was *statement) {
	if name == "" {
		was, s.unnamed = s.unnamed, st
		return was
	}
	if was = s.named[name]; was != nil {
		s.size -= len(name) + len(was.sql)
		delete(s.named, name)
	}
	if st != nil {
		if s.named == nil {
			s.named = map[string]*statement{}
		}
		s.size += len(name) + len(st.sql)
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
