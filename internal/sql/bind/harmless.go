package bind

import (
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/syntax"
)

// A user's function is harmless if a call of it changes no row and leaves nothing in the session. Its volatility alone
// does not tell: the server refuses the statements that write in a STABLE or IMMUTABLE function, but lets it call a
// function that has them. So a function is harmless if it is not VOLATILE, and all that it may call is harmless.
//
// The search path and the arguments are unknown here. A name in the source stands for all functions of that name.

// harmSearch finds the functions that are not harmless.
type harmSearch struct {
	catalog   pgcatalog.Snapshot
	builtIn   map[string]*pgcatalog.Function
	runsCode  map[string]bool // by the name of a relation
	operators []*pgcatalog.Function

	harmful     map[*pgcatalog.Function]bool
	pending     []*pgcatalog.Function // harmful ones whose callers are not marked yet
	callers     map[string][]*pgcatalog.Function
	users       map[uint32][]*pgcatalog.Function // by the OID of a function that they depend on
	interpreted []*pgcatalog.Function
}

// harmlessFunctions returns the OIDs of the harmless functions of users.
func harmlessFunctions(c pgcatalog.Snapshot) map[uint32]bool {
	s := harmSearch{
		catalog: c, builtIn: map[string]*pgcatalog.Function{}, runsCode: map[string]bool{},
		harmful: map[*pgcatalog.Function]bool{}, callers: map[string][]*pgcatalog.Function{},
		users: map[uint32][]*pgcatalog.Function{},
	}
	viewsOrPolicies := map[uint32]bool{}
	for i := range c.Relations {
		if r := &c.Relations[i]; runsCode(r) {
			s.runsCode[r.Name], viewsOrPolicies[r.OID] = true, true
		}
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
		if slices.ContainsFunc(f.Uses.Relations, func(oid uint32) bool { return viewsOrPolicies[oid] }) || !s.read(f) {
			s.mark(f)
		}
	}
	s.markCallers()
	harmless := map[uint32]bool{}
	for _, f := range own {
		harmless[f.OID] = !s.harmful[f]
	}
	return harmless
}

// runsCode reports whether reading a relation may call functions that the reader does not name.
func runsCode(r *pgcatalog.Relation) bool {
	return !IsSystemSchema(r.Schema) && (r.Kind == "v" || r.Kind == "f" || r.RowSecurity)
}

func (s *harmSearch) mark(functions ...*pgcatalog.Function) {
	for _, f := range functions {
		if !s.harmful[f] {
			s.harmful[f], s.pending = true, append(s.pending, f)
		}
	}
}

func (s *harmSearch) markCallers() {
	for len(s.pending) > 0 {
		f := s.pending[0]
		s.pending = s.pending[1:]
		s.mark(s.callers[f.Name]...)
		s.mark(s.users[f.OID]...)
		if f.Converts { // no source shows where a value is converted
			s.mark(s.interpreted...)
		}
	}
}

// read notes what a function may call. It reports false if the function is not harmless whatever those are.
func (s *harmSearch) read(f *pgcatalog.Function) bool {
	for _, oid := range f.Uses.Functions {
		s.users[oid] = append(s.users[oid], f)
	}
	switch {
	case f.Volatility != "i" && f.Volatility != "s", f.Schema == "ringside", slices.ContainsFunc(f.Calls, s.hasEffects):
		return false
	case f.Language == "c" || f.Language == "internal":
		return f.Volatility == "i" // a STABLE one may run a query that it is given, as crosstab does
	case f.Language != "sql" && f.Language != "plpgsql":
		return false
	}
	s.interpreted = append(s.interpreted, f)
	// The source does not show the equality in IN, CASE or a join, nor the operators behind LIKE and BETWEEN.
	implied := []string{"=", "<>", "<", "<=", ">", ">=", "~~", "~~*", "!~~", "!~~*", "~", "!~"}
	for _, called := range s.operators {
		if slices.ContainsFunc(called.Operators, func(name string) bool {
			return strings.Contains(f.Source, name) || slices.Contains(implied, name)
		}) {
			s.users[called.OID] = append(s.users[called.OID], f)
		}
	}
	// The caller's standard_conforming_strings decides where a string with a backslash ends.
	return s.readSource(f, false) && (!strings.Contains(f.Source, `\`) || s.readSource(f, true))
}

func (s *harmSearch) readSource(f *pgcatalog.Function, backslashes bool) bool {
	const maxName = 63 // the server cuts longer ones
	lexer := syntax.NewLexer([]byte(f.Source), backslashes)
	var before syntax.Token
	for t := lexer.Next(); t.Kind != syntax.EndToken; {
		name, after := t.Name(), lexer.Next()
		if t.Is("execute") || t.Is("open") || t.Is("u") && after.Is("&") || len(name) > maxName ||
			IsTemporarySchema(name) || s.runsCode[name] {
			return false
		}
		if name != "" && (after.Is("(") || before.Is(".")) { // x.f may mean f(x)
			if s.hasEffects(name) {
				return false
			}
			s.callers[name] = append(s.callers[name], f)
		}
		before, t = t, after
	}
	return true
}

// hasEffects reports whether a name is that of a built-in function that does more than to give a value.
func (s *harmSearch) hasEffects(name string) bool {
	b := BuiltinOf(Name{Name: name})
	if b.Unlisted() {
		return s.builtIn[name] != nil && s.builtIn[name].Volatility != "i"
	}
	return b != harmless
}
