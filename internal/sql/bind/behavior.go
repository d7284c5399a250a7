package bind

import (
	"bytes"
	"regexp"
	"slices"

	"ringside/internal/pgcatalog"
)

// behavior tells what the functions and tables of a catalog may do beyond what a statement shows. It does not depend on
// where rows are. The zero value knows no name.
type behavior struct {
	relations map[Name]uint32 // their OIDs
	triggered map[uint32]bool // see RunsTriggers
	runsCode  map[uint32]bool // see the function of that name
	functions map[Name]overloads
	// plainExpressions says that no operator, cast or domain calls a function that is interpreted and not harmless.
	plainExpressions bool
	commits          bool           // see Schema.MayCommit
	indirectNames    []indirectName // see Schema.MayCallIndirectly
	draws            drawIndex
	setters          setterIndex
	users            userIndex
}

// overloads sums up the functions that have one name.
type overloads struct {
	builtIn, user bool
	harm          Harm // of those of users
}

func newBehavior(c pgcatalog.Snapshot) behavior {
	b := behavior{
		relations: map[Name]uint32{}, triggered: leadingTo(c, mayReact), runsCode: map[uint32]bool{},
		functions: make(map[Name]overloads, len(c.Functions)), plainExpressions: len(c.Functions) > 0,
		draws: newDrawIndex(c),
	}
	b.setters = newSetterIndex(c, &b.draws)
	b.users = newUserIndex(c, &b.draws)
	for i := range c.Relations {
		r := &c.Relations[i]
		if b.relations[Name{r.Schema, r.Name}] = r.OID; runsCode(r) {
			b.runsCode[r.OID] = true
		}
	}
	harms := findHarms(c, b.runsCode)
	for _, f := range c.Functions {
		o := b.functions[Name{f.Schema, f.Name}]
		if harm, isUsers := harms[f.OID]; isUsers {
			o.user, o.harm = true, o.harm|harm
			if harm != 0 && (f.Converts || len(f.Operators) > 0) && f.Language != "c" && f.Language != "internal" {
				b.plainExpressions = false
			}
			b.addIndirectNames(&f)
		} else {
			o.builtIn = true
		}
		b.functions[Name{f.Schema, f.Name}] = o
		b.commits = b.commits || (f.Kind == "p" && commitWord.MatchString(f.Source))
	}
	return b
}

func (b *behavior) addIndirectNames(f *pgcatalog.Function) {
	if f.Trusted || f.Language == "c" || f.Language == "internal" {
		return
	}
	for _, name := range indirectNames(f) {
		if !slices.ContainsFunc(b.indirectNames, func(known indirectName) bool { return bytes.Equal(known, name) }) {
			b.indirectNames = append(b.indirectNames, name)
		}
	}
}

// MayCallIndirectly reports whether a statement's text may have an operator, a cast, a domain or a field that calls an
// interpreted function of a user, harmless or not.
func (s *Schema) MayCallIndirectly(text []byte) bool {
	if len(s.behavior.indirectNames) == 0 {
		return false
	}
	text = foldText(text)
	return slices.ContainsFunc(s.behavior.indirectNames, func(name indirectName) bool { return name.in(text) })
}

func mayReact(r *pgcatalog.Relation) bool { return r.Reacts || r.Kind == "v" || r.Kind == "f" }

var commitWord = regexp.MustCompile(`(?i)commit|rollback`)

// MayCommit reports whether the source of any procedure has a word by which it could end a transaction.
func (s *Schema) MayCommit() bool { return s.behavior.commits }

// Qualify returns the name of a relation with its schema, or else the name as it is and false.
func (s *Schema) Qualify(path []string, name Name) (Name, bool) {
	return resolve(s.behavior.relations, path, name)
}

// resolve finds a relation as the server does. That looks at temporary relations first, which no catalog query of
// another session can tell.
func resolve[T any](relations map[Name]T, path []string, name Name) (Name, bool) {
	has := func(schema string) bool {
		_, found := relations[Name{schema, name.Name}]
		return found
	}
	if name.Schema != "" {
		return name, has(name.Schema)
	}
	if has("pg_catalog") && !slices.Contains(path, "pg_catalog") {
		return Name{"pg_catalog", name.Name}, true
	}
	if i := slices.IndexFunc(path, has); i >= 0 {
		return Name{path[i], name.Name}, true
	}
	return name, false
}

// RunsTriggers reports whether a write of a relation may run a user's trigger or rule: its own, or one of a partition,
// of a child, or of a table that a foreign key cascades to. It is true for a view, and if the relation is unknown.
func (s *Schema) RunsTriggers(path []string, name Name) bool {
	name, known := s.Qualify(path, name)
	return !known || s.behavior.triggered[s.behavior.relations[name]]
}

// HidesCalls reports whether a query of these relations may call functions that it does not name: in a view, a policy,
// an operator, a cast or a domain. It is true if a relation is unknown, and without a catalog.
func (s *Schema) HidesCalls(path []string, relations []Name) bool {
	return !s.behavior.plainExpressions || slices.ContainsFunc(relations, func(name Name) bool {
		name, known := s.Qualify(path, name)
		return !known || s.behavior.runsCode[s.behavior.relations[name]]
	})
}

// CallEffects returns what a call may do, whichever function of that name its arguments choose.
func (s *Schema) CallEffects(path []string, name Name) Effects {
	switch all, effects := s.overloadsOf(path, name), BuiltinOf(name).Effects; {
	case all.harm != 0:
		return effects | unlisted.Effects
	case all.user && !all.builtIn && BuiltinOf(name).Unlisted():
		return 0
	default:
		return effects
	}
}

// CallHarm returns why CallEffects has Opaque, or nothing.
func (s *Schema) CallHarm(path []string, name Name) Harm {
	all, b := s.overloadsOf(path, name), BuiltinOf(name)
	if onlyUsers := all.user && !all.builtIn; b.Effects.Has(Opaque) && !(onlyUsers && b.Unlisted()) {
		return anyHarm
	}
	return all.harm
}

func (s *Schema) overloadsOf(path []string, name Name) (all overloads) {
	schemas := []string{name.Schema}
	if name.Schema == "" {
		schemas = append([]string{"pg_catalog"}, path...)
	}
	for _, schema := range schemas {
		o := s.behavior.functions[Name{schema, name.Name}]
		all = overloads{all.builtIn || o.builtIn, all.user || o.user, all.harm | o.harm}
	}
	return all
}
