package bind

import (
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
)

// A user's function is harmless if a call of it changes no row and leaves nothing in the session. Its volatility alone
// does not tell: the server refuses the statements that write in a STABLE or IMMUTABLE function, but lets it call a
// function that has them. So a function is harmless if it is not VOLATILE, and all that it may call is harmless.
//
// A VOLATILE function is never harmless, since any replacement of it may write. But its source can prove that it leaves
// nothing in the session as it is now (harmsource.go).
//
// The search path and the arguments are unknown here. A name in the source stands for all functions of that name.

// Harm is a set of what speaks against taking a call for a plain read. It is empty for a harmless function.
type Harm uint8

// The kinds of harm. Each covers all that the function may call.
const (
	Volatile Harm = 1 << iota
	// LikelyWrites says that it may change or lock rows, draw ids or notify. A function with MayLeaveState may do so
	// too.
	LikelyWrites
	// MayLeaveState says that it may leave a setting, a lock, a cursor, a channel or an object in its session.
	MayLeaveState

	anyHarm = Volatile | LikelyWrites | MayLeaveState
)

// harmSearch finds the harm of each function of users.
type harmSearch struct {
	builtIn   map[string]*pgcatalog.Function
	operators []*pgcatalog.Function
	// codeOnRead and codeOnWrite are the relations whose use may call functions that no source names.
	codeOnRead, codeOnWrite relationSet

	harms       map[uint32]Harm
	pending     []*pgcatalog.Function // whose callers may lack some of their harm
	callers     map[string][]*pgcatalog.Function
	users       map[uint32][]*pgcatalog.Function // by the OID of a function that they depend on
	interpreted []*pgcatalog.Function
}

// relationSet has relations by name for sources, and by OID for parsed bodies.
type relationSet struct {
	names map[string]bool
	oids  map[uint32]bool
}

func newRelationSet(c pgcatalog.Snapshot, oids map[uint32]bool) relationSet {
	set := relationSet{map[string]bool{}, oids}
	for i := range c.Relations {
		if r := &c.Relations[i]; oids[r.OID] {
			set.names[r.Name] = true
		}
	}
	return set
}

func (set relationSet) hasAny(oids []uint32) bool {
	return slices.ContainsFunc(oids, func(oid uint32) bool { return set.oids[oid] })
}

// findHarms returns the harm of each function of users, by its OID. codeOnRead has the relations for which runsCode
// holds.
func findHarms(c pgcatalog.Snapshot, codeOnRead map[uint32]bool) map[uint32]Harm {
	s := harmSearch{
		codeOnRead: newRelationSet(c, codeOnRead), codeOnWrite: newRelationSet(c, leadingTo(c, callsOnWrite)),
		builtIn: map[string]*pgcatalog.Function{}, harms: map[uint32]Harm{},
		callers: map[string][]*pgcatalog.Function{}, users: map[uint32][]*pgcatalog.Function{},
	}
	var own []*pgcatalog.Function
	for i := range c.Functions {
		f := &c.Functions[i]
		if IsSystemSchema(f.Schema) && f.Language == "" {
			s.builtIn[f.Name] = f
		} else if own = append(own, f); len(f.Operators) > 0 {
			s.operators = append(s.operators, f)
		}
	}
	for _, f := range own {
		s.harms[f.OID] = 0
		s.mark(s.read(f), f)
	}
	s.markCallers()
	return s.harms
}

// runsCode reports whether reading a relation may call functions that the reader does not name.
func runsCode(r *pgcatalog.Relation) bool {
	return !IsSystemSchema(r.Schema) && (r.Kind == "v" || r.Kind == "f" || r.RowSecurity)
}

// callsOnWrite reports whether a change of a relation's own rows may call a user's function.
func callsOnWrite(r *pgcatalog.Relation) bool {
	calls := func(c pgcatalog.Code) bool { return len(c.Uses.Functions) > 0 }
	return r.Reacts || runsCode(r) || slices.ContainsFunc(r.Code, calls)
}

// leadingTo returns the chosen relations, and those whose writes may change one of them: as a partition, as a child, or
// by the action of a foreign key.
func leadingTo(c pgcatalog.Snapshot, chosen func(*pgcatalog.Relation) bool) map[uint32]bool {
	reachedFrom := map[uint32][]uint32{}
	var pending []uint32
	for i := range c.Relations {
		r := &c.Relations[i]
		if len(r.Parents) > 0 {
			reachedFrom[r.OID] = append(reachedFrom[r.OID], r.Parents...)
		}
		for _, a := range r.Actions {
			reachedFrom[a.Table] = append(reachedFrom[a.Table], r.OID)
		}
		if chosen(r) {
			pending = append(pending, r.OID)
		}
	}
	found := map[uint32]bool{}
	for ; len(pending) > 0; pending = pending[1:] {
		if oid := pending[0]; !found[oid] {
			found[oid] = true
			pending = append(pending, reachedFrom[oid]...)
		}
	}
	return found
}

func (s *harmSearch) mark(harm Harm, functions ...*pgcatalog.Function) {
	for _, f := range functions {
		if harm&^s.harms[f.OID] != 0 {
			s.harms[f.OID] |= harm
			s.pending = append(s.pending, f)
		}
	}
}

func (s *harmSearch) markCallers() {
	for ; len(s.pending) > 0; s.pending = s.pending[1:] {
		f := s.pending[0]
		harm := s.harms[f.OID]
		s.mark(harm, s.callers[f.Name]...)
		s.mark(harm, s.users[f.OID]...)
		if f.Converts { // no source shows where a value is converted
			s.mark(harm, s.interpreted...)
		}
	}
}

// read notes what a function may call, and returns the harm that it has whatever those are.
func (s *harmSearch) read(f *pgcatalog.Function) (harm Harm) {
	for _, oid := range f.Uses.Functions {
		s.users[oid] = append(s.users[oid], f)
	}
	for _, name := range f.Calls {
		harm |= s.harmOfBuiltIn(name)
	}
	switch {
	case f.Schema == "ringside":
		return anyHarm
	case (f.Language == "c" || f.Language == "internal") && f.Volatility == "i":
		return harm // a STABLE one may run a query that it is given, as crosstab does
	case f.Language != "sql" && f.Language != "plpgsql":
		return harm | harmOfUnseen(f)
	}
	s.interpreted = append(s.interpreted, f)
	s.noteOperators(f)
	harm |= s.harmOfDependencies(f) | s.readSource(f, false)
	if strings.Contains(f.Source, `\`) { // the caller's standard_conforming_strings decides where such a string ends
		harm |= s.readSource(f, true)
	}
	return harm
}

func isVolatile(f *pgcatalog.Function) bool { return f.Volatility != "i" && f.Volatility != "s" }

// harmOfUnseen returns that of a function which runs code that the search cannot read.
func harmOfUnseen(f *pgcatalog.Function) Harm {
	if isVolatile(f) {
		return anyHarm
	}
	return MayLeaveState
}

// harmOfDependencies judges the relations of a parsed body, which has no source. It may write any of them.
func (s *harmSearch) harmOfDependencies(f *pgcatalog.Function) Harm {
	switch used := f.Uses.Relations; {
	case s.codeOnRead.hasAny(used), isVolatile(f) && s.codeOnWrite.hasAny(used):
		return harmOfUnseen(f)
	case !isVolatile(f):
		return 0
	case len(used) > 0:
		return Volatile | LikelyWrites
	}
	return Volatile
}

func (s *harmSearch) noteOperators(f *pgcatalog.Function) {
	// The source does not show the equality in IN, CASE or a join, nor the operators behind LIKE and BETWEEN.
	implied := []string{"=", "<>", "<", "<=", ">", ">=", "~~", "~~*", "!~~", "!~~*", "~", "!~"}
	for _, called := range s.operators {
		if slices.ContainsFunc(called.Operators, func(name string) bool {
			return strings.Contains(f.Source, name) || slices.Contains(implied, name)
		}) {
			s.users[called.OID] = append(s.users[called.OID], f)
		}
	}
}

// harmOfBuiltIn returns that of the built-in functions with a name, if there are any.
func (s *harmSearch) harmOfBuiltIn(name string) Harm {
	switch b := BuiltinOf(Name{Name: name}); {
	case b == harmless, b.Home == HomeSizes, b.Unlisted() && (s.builtIn[name] == nil || s.builtIn[name].Volatility == "i"):
		return 0
	case b.SetsConfig():
		return Volatile | MayLeaveState
	case b.Effects&^(Writes|Traces) != 0:
		return anyHarm
	}
	return Volatile | LikelyWrites
}
