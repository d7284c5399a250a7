package bind

import (
	"slices"

	"ringside/internal/pgcatalog"
)

// This file reads from code what it leaves in its session besides settings. The sidecar asks a session for such state
// only after code that may have changed it.

// State is a set of the kinds of state that code may give to its session, or take from it.
type State uint8

// The kinds of state.
const (
	// LastingState is a session lock or a prepared statement, which a rollback leaves in place.
	LastingState State = 1 << iota
	// CommittedState is a temporary object, a held cursor or a channel.
	CommittedState
	// UnknownState stands for whatever code does that is compiled, or in another language than SQL and PL/pgSQL.
	UnknownState
)

// Effects returns those of a statement whose code may change this state.
func (s State) Effects() (e Effects) {
	if s != 0 {
		e = HiddenState
	}
	if s&LastingState != 0 {
		e |= SessionState
	}
	return e
}

// certain reports whether the code's text shows the state.
func (s State) certain() bool { return s&^UnknownState != 0 }

// stateAt returns the state that the token at i stands for. begins says that a statement may begin there.
func (all tokens) stateAt(i int, begins bool) State {
	name := all[i].Name()
	switch {
	case name == "":
	case begins && all.is(i, "prepare", "deallocate"):
		return LastingState
	case begins && all.is(i, "listen", "unlisten", "discard"),
		all.is(i, "temp", "temporary") && all.is(i-1, "create", "replace", "local", "global", "into"),
		all.is(i, "hold") && all.is(i-1, "with"),
		IsTemporarySchema(name) && all.is(i+1, "."):
		return CommittedState
	case all.is(i+1, "("):
		return stateOfCalls([]string{name})
	}
	return 0
}

// stateOfCalls returns the state that built-in functions change.
func stateOfCalls(names []string) (s State) {
	for _, name := range names {
		if b := BuiltinOf(Name{Name: name}); b.Effects.Has(SessionState) {
			s |= LastingState
		} else if b.Queries {
			s |= UnknownState
		}
	}
	return s
}

// stateBesideSource returns the state that a function may change although its source does not show it.
func stateBesideSource(f *pgcatalog.Function) State {
	switch {
	case f.Immutable, f.Local, f.Language == "sql", f.Language == "plpgsql":
	case !isCompiled(f), mayRunQueries(f) && !slices.Contains(keepsToItsRow, f.Name):
		return UnknownState
	}
	return 0
}
