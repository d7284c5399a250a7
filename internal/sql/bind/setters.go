package bind

import (
	"slices"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/syntax"
)

// setterIndex tells what the use of an object may do to the session, through all code that it leads to. A name stands
// for all objects of that name, since code can change the search path.
type setterIndex struct {
	changes  map[objectUse]SessionChanges
	known    map[objectUse]bool // the calls and reads of all objects
	indirect []indirectSetter
	onDDL    SessionChanges // by event triggers
	all      SessionChanges
	// anywhere is CommittedState if an operator, a cast or a domain changes state. Code and views may use those without
	// a trace in their dependencies, so the session is then asked after every statement.
	anywhere State
}

// objectUse is a call of a function, or a read or a write of a relation.
type objectUse struct {
	kind useKind
	name string
}

type useKind uint8

const (
	callUse useKind = iota
	readUse
	writeUse
)

// indirectSetter is an operator, a cast or a domain that changes the session.
type indirectSetter struct {
	name    indirectName
	changes SessionChanges
}

// useGraph has for each use those that may lead to it.
type useGraph struct {
	objects *drawIndex
	users   map[objectUse][]objectUse
}

func newUseGraph(objects *drawIndex) useGraph {
	g := useGraph{objects: objects, users: map[objectUse][]objectUse{}}
	for _, f := range objects.functions {
		call := objectUse{callUse, f.Name}
		g.linkAll(call, f.Uses, readUse)
		for _, called := range f.calls {
			g.link(call, objectUse{callUse, called.Name})
		}
		for oid, events := range f.relations {
			g.linkRelation(call, oid, readUse)
			if events != 0 {
				g.linkRelation(call, oid, writeUse)
			}
		}
	}
	for _, r := range objects.relations {
		g.addRelation(r)
	}
	return g
}

func (g useGraph) addRelation(r *pgcatalog.Relation) {
	read, write := objectUse{readUse, r.Name}, objectUse{writeUse, r.Name}
	if r.Kind != "m" {
		g.linkAll(read, r.Uses, readUse)
	}
	if r.Kind == "v" {
		g.linkAll(write, r.Uses, writeUse)
	}
	for _, code := range r.Code {
		g.linkAll(write, code.Uses, writeUse)
	}
	for _, child := range g.objects.children[r.OID] {
		g.linkRelation(write, child, writeUse)
	}
	for _, action := range r.Actions {
		g.linkRelation(write, action.Table, writeUse)
	}
}

func (g useGraph) link(user, used objectUse) { g.users[used] = append(g.users[used], user) }

func (g useGraph) linkRelation(user objectUse, oid uint32, kind useKind) {
	if r := g.objects.relations[oid]; r != nil {
		g.link(user, objectUse{kind, r.Name})
	}
}

func (g useGraph) linkAll(user objectUse, uses pgcatalog.Uses, ofRelations useKind) {
	for _, oid := range uses.Relations {
		g.linkRelation(user, oid, ofRelations)
	}
	for _, oid := range uses.Functions {
		if f := g.objects.functions[oid]; f != nil {
			g.link(user, objectUse{callUse, f.Name})
		}
	}
}

func newSetterIndex(c pgcatalog.Snapshot, objects *drawIndex) setterIndex {
	x := setterIndex{changes: map[objectUse]SessionChanges{}}
	x.known = make(map[objectUse]bool, len(c.Relations)+len(c.Functions))
	g := newUseGraph(objects)
	for i := range c.Relations {
		x.known[objectUse{readUse, c.Relations[i].Name}] = true
	}
	for i := range c.Functions {
		x.known[objectUse{callUse, c.Functions[i].Name}] = true
		x.addSource(g, &c.Functions[i], false)
	}
	for i := range c.Functions { // one that passes its strings to a function which executes them
		if x.changes[objectUse{callUse, c.Functions[i].Name}].RunsGivenSQL {
			x.addSource(g, &c.Functions[i], true)
		}
	}
	for _, e := range c.Expressions {
		x.addStored(g, e)
	}
	for _, f := range objects.functions {
		if changes := x.changes[objectUse{callUse, f.Name}]; changes.Any() {
			for _, name := range indirectNames(f.Function) {
				x.addIndirect(name, changes)
			}
			if f.OnDDL { // it has no caller that could give it SQL
				x.onDDL = x.onDDL.With(SessionChanges{State: changes.State, Names: changes.Names, Computed: changes.Computed})
			}
		}
	}
	return x
}

func (x *setterIndex) addIndirect(name indirectName, changes SessionChanges) {
	x.indirect = append(x.indirect, indirectSetter{name, changes})
	x.all = x.all.With(changes)
	if changes.State.certain() {
		x.anywhere = CommittedState
	}
}

func (x *setterIndex) addSource(g useGraph, f *pgcatalog.Function, runsStrings bool) {
	if g.objects.functions[f.OID] == nil { // it is built in, or ringside's
		return
	}
	parameters := each.Map(f.Arguments, func(a pgcatalog.Argument) string { return syntax.LowerASCII(a.Name) })
	changes := readSettings(f.Source, parameters, runsStrings).lasting
	if changes.hasSQL && !runsStrings { // its caller may execute what it returns
		given := readSettings(f.Source, parameters, true).lasting
		changes.hasSQL = !given.Settings()
		if given.State != 0 {
			changes.State |= UnknownState
		}
	}
	changes.State |= stateBesideSource(f)
	if f.Local {
		changes.Computed, changes.RunsGivenSQL = false, false
	}
	x.spread(g, objectUse{callUse, f.Name}, changes)
}

func (x *setterIndex) addStored(g useGraph, e pgcatalog.Expression) {
	changes := SessionChanges{State: stateOfCalls(e.Calls)}
	for _, name := range e.LastingNames() {
		changes.add(syntax.LowerASCII(name))
	}
	switch f, r := g.objects.functions[e.Function], g.objects.relations[e.Relation]; {
	case f != nil:
		x.spread(g, objectUse{callUse, f.Name}, changes)
	case r != nil && e.OnWrite:
		x.spread(g, objectUse{writeUse, r.Name}, changes)
	case r != nil:
		x.spread(g, objectUse{readUse, r.Name}, changes)
	case e.Alias != nil && changes.Any():
		x.addIndirect(foldText([]byte(*e.Alias)), changes)
	}
}

// spread gives changes to a use, and to all that lead to it.
func (x *setterIndex) spread(g useGraph, from objectUse, changes SessionChanges) {
	if !changes.Any() && !changes.hasSQL {
		return
	}
	x.all = x.all.With(changes)
	for pending := []objectUse{from}; len(pending) > 0; pending = pending[1:] {
		was := x.changes[pending[0]]
		is := was.With(changes)
		grown := len(is.Names) > len(was.Names) || is.Computed != was.Computed || is.RunsGivenSQL != was.RunsGivenSQL ||
			is.hasSQL != was.hasSQL || is.State != was.State
		if grown {
			x.changes[pending[0]] = is
			pending = append(pending, g.users[pending[0]]...)
		}
	}
}

// SessionChangesOf returns what the code behind a statement's names may change, and the names that the schema lacks.
func (s *Schema) SessionChangesOf(st *Names) (changes SessionChanges, missing []string) {
	x := &s.behavior.setters
	changes.State = x.anywhere
	for _, name := range st.Relations {
		read := objectUse{readUse, name.Name}
		changes = changes.With(x.changes[read])
		if !x.known[read] && !IsSystemSchema(name.Schema) && !slices.Contains(missing, name.Name) {
			missing = append(missing, name.Name)
		}
	}
	for _, c := range st.Changes {
		changes = changes.With(x.changes[objectUse{writeUse, c.Relation.Name}])
	}
	for _, name := range st.Functions {
		call := objectUse{callUse, name.Name}
		changes = changes.With(x.changes[call])
		if !x.known[call] && BuiltinOf(name).Unlisted() {
			missing = append(missing, name.Name)
		}
	}
	if st.Body != "" {
		changes = changes.With(readSettings(st.Body, nil, changes.RunsGivenSQL).lasting)
	}
	return changes, missing
}

// ChangesSession reports whether a write and a read of a relation may change the session. Both may if it is unknown.
func (s *Schema) ChangesSession(relation uint32) (onWrite, onRead bool) {
	r, x := s.behavior.draws.relations[relation], &s.behavior.setters
	if r == nil {
		return true, true
	}
	onRead = x.anywhere != 0 || x.changes[objectUse{readUse, r.Name}].Any()
	return onRead || x.changes[objectUse{writeUse, r.Name}].Any(), onRead
}

// SessionChangesIn returns what SQL may change if its strings are executed too, with all objects that it has the names
// of.
func (s *Schema) SessionChangesIn(sql string) SessionChanges {
	changes := readSettings(sql, nil, true).lasting
	for word := range wordsOf(sql) {
		for _, kind := range []useKind{callUse, readUse, writeUse} {
			changes = changes.With(s.behavior.setters.changes[objectUse{kind, word}])
		}
	}
	return changes
}

// SessionChangesBy is SessionChangesIn for a parameter, which counts only if it is a statement.
func (s *Schema) SessionChangesBy(value []byte) SessionChanges {
	const head = 1 << 10
	if !commandStart.MatchString(syntax.LowerASCII(string(value[:min(len(value), head)]))) {
		return SessionChanges{}
	}
	return s.SessionChangesIn(string(value)).With(SessionChanges{hasSQL: true})
}

// ComputesSettingName reports whether a statement itself sets a setting for the session whose name is no constant.
func ComputesSettingName(sql string) bool { return readSettings(sql, nil, false).lasting.Computed }

// AddIndirectSessionChanges adds those of the operators, casts and domains that a statement's text may have.
func (s *Schema) AddIndirectSessionChanges(changes *SessionChanges, text []byte) {
	if len(s.behavior.setters.indirect) == 0 {
		return
	}
	text = foldText(text)
	for _, setter := range s.behavior.setters.indirect {
		if setter.name.in(text) {
			*changes = changes.With(setter.changes)
		}
	}
}

// SessionChangesOnDDL returns what event triggers may change.
func (s *Schema) SessionChangesOnDDL() SessionChanges { return s.behavior.setters.onDDL }

// AllSessionChanges returns what any code of the schema may change.
func (s *Schema) AllSessionChanges() SessionChanges { return s.behavior.setters.all }
