package bind

import (
	"math"
	"regexp"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
)

// This file tells which sequences a statement may use without naming them. It goes by the words of functions, so it
// may name too many.

// Draws are the sequences, by OID, whose currval a statement may change.
type Draws struct {
	// Sharded are those of the columns that it leaves out in sharded tables, which the sidecar can fill.
	Sharded []uint32
	Others  []uint32
	Any     bool // it may use further ones
	ByCode  bool // a function or a rule uses one
	Defers  bool // one of its triggers may run as late as the commit
	// Reads says that code may call currval or lastval, and Catches that it may handle their error.
	Reads, Catches bool
}

// None reports whether the statement changes no currval. d may be nil.
func (d *Draws) None() bool { return d == nil || !d.Any && len(d.Sharded)+len(d.Others) == 0 }

// Only reports whether it uses no other sequence than this one.
func (d *Draws) Only(sequence uint32) bool {
	other := func(oid uint32) bool { return oid != sequence }
	return d.None() || !d.Any && !slices.ContainsFunc(d.Sharded, other) && !slices.ContainsFunc(d.Others, other)
}

// Has reports whether it may use a sequence.
func (d *Draws) Has(sequence uint32) bool {
	return d != nil && (d.Any || slices.Contains(d.Sharded, sequence) || slices.Contains(d.Others, sequence))
}

// drawIndex is a catalog as drawWalk needs it.
type drawIndex struct {
	relations      map[uint32]*pgcatalog.Relation
	children       map[uint32][]uint32
	functions      map[uint32]*drawingFunction
	functionsNamed map[string][]*drawingFunction // by the longest word of the name
	indirect       []indirectName                // of the operators and casts whose functions may draw
}

// drawingFunction is what the text of a user's function tells.
type drawingFunction struct {
	*pgcatalog.Function
	any, reads, catches bool
	draws               bool                        // from the sequences among its relations
	relations           map[uint32]pgcatalog.Events // that it mentions, with the ways in which it may write them
	calls               []*drawingFunction
}

var (
	constantDraw = regexp.MustCompile(`\b(next|set)val\s*\(\s*'[^']*'\s*(::\s*regclass\s*)?[,)]`)
	insertTarget = regexp.MustCompile(`\binto\b(?:\s|--.*|/\*(?s:.*?)\*/)*((?:"[^"]*"|[^\s("])+)`)
	broadHandler = regexp.MustCompile(`\b(when|or)\s+(others|object_not_in_prerequisite_state|sqlstate\s*'55000')`)
)

func newDrawIndex(c pgcatalog.Snapshot) drawIndex {
	x := drawIndex{
		relations: map[uint32]*pgcatalog.Relation{}, children: map[uint32][]uint32{},
		functions: map[uint32]*drawingFunction{}, functionsNamed: map[string][]*drawingFunction{},
	}
	relationsNamed := map[string][]uint32{}
	for i := range c.Relations {
		if r := &c.Relations[i]; !IsSystemSchema(r.Schema) {
			word := longestWord(r.Name)
			x.relations[r.OID], relationsNamed[word] = r, append(relationsNamed[word], r.OID)
			for _, parent := range r.Parents {
				x.children[parent] = append(x.children[parent], r.OID)
			}
		}
	}
	for i := range c.Functions {
		if schema := c.Functions[i].Schema; !IsSystemSchema(schema) && schema != "ringside" {
			f := &drawingFunction{Function: &c.Functions[i]}
			word := longestWord(f.Name)
			x.functions[f.OID], x.functionsNamed[word] = f, append(x.functionsNamed[word], f)
		}
	}
	for _, f := range x.functions {
		f.read(relationsNamed, x.functionsNamed)
	}
	for _, f := range x.functions {
		if names := indirectNames(f.Function); len(names) > 0 {
			w := x.walk()
			if w.call(f); !w.None() {
				x.indirect = append(x.indirect, names...)
			}
		}
	}
	return x
}

func (f *drawingFunction) read(relations map[string][]uint32, functions map[string][]*drawingFunction) {
	source, count, inserted := strings.ToLower(f.Source), map[string]int{}, map[string]bool{}
	for word := range wordsOf(source + " " + strings.Join(f.Calls, " ")) {
		count[word]++
	}
	draws := count["nextval"] + count["setval"]
	f.draws, f.reads = draws > 0, count["currval"]+count["lastval"] > 0
	f.catches = f.reads && broadHandler.MatchString(source)
	f.any = count["execute"] > 0 || !slices.Contains([]string{"", "c", "internal", "sql", "plpgsql"}, f.Language) ||
		f.draws && draws > len(constantDraw.FindAllString(source, -1))
	f.any = f.any || (f.MayQuery && mayRunQueries(f.Function))
	if count["insert"]+count["merge"] > 0 {
		for _, match := range insertTarget.FindAllStringSubmatch(source, -1) {
			for word := range wordsOf(match[1]) {
				inserted[word] = true
			}
		}
	}
	when := func(may bool, events pgcatalog.Events) pgcatalog.Events {
		if may {
			return events
		}
		return 0
	}
	events := when(count["update"] > 0, pgcatalog.OnUpdate) | when(count["delete"] > 0, pgcatalog.OnDelete) |
		when(count["update"] > 0 && count["default"] > 0, pgcatalog.OnDefault) | when(count["copy"] > 0, pgcatalog.OnInsert)
	f.relations = map[uint32]pgcatalog.Events{}
	for word := range count {
		f.calls = append(f.calls, functions[word]...)
		for _, oid := range relations[word] {
			f.relations[oid] = events | when(inserted[word], pgcatalog.OnInsert)
		}
	}
	for _, oid := range f.Uses.Relations { // of a parsed body
		f.relations[oid] = when(f.Volatility == "v", pgcatalog.OnAny)
	}
}

// Sequence returns the OID of a sequence, or 0.
func (s *Schema) Sequence(path []string, name Name) uint32 {
	name, _ = s.Qualify(path, name)
	if r := s.behavior.draws.relations[s.behavior.relations[name]]; r != nil && r.Kind == "S" {
		return r.OID
	}
	return 0
}

// DrawsOf returns what a statement may draw by defaults, triggers, rules, views and functions. It is nil if the
// statement neither draws nor reads in these ways.
func (s *Schema) DrawsOf(st *Names, path []string) *Draws {
	w := s.behavior.draws.walk()
	row := func(name Name) *pgcatalog.Relation {
		name, _ = s.Qualify(path, name)
		return w.relations[s.behavior.relations[name]]
	}
	for _, c := range st.Changes {
		r, placed := row(c.Relation), s.relation(path, c.Relation.Schema, c.Relation.Name)
		if w.Any = w.Any || r == nil; r != nil {
			w.write(r, c, placed != nil && placed.kind == shardedRelation)
		}
	}
	for _, name := range st.Relations {
		if r := row(name); r != nil {
			w.use(r.OID, 0)
		}
	}
	for _, name := range st.Functions {
		named, builtIn := w.functionsNamed[longestWord(name.Name)], BuiltinOf(name)
		_, listed := s.behavior.functions[Name{"pg_catalog", name.Name}]
		w.Any = w.Any || builtIn.Queries || builtIn.Unlisted() && len(named) == 0 && !listed && name.Schema != "ringside"
		for _, f := range named {
			if f.Name == name.Name {
				w.call(f)
			}
		}
	}
	if w.None() && !w.Reads {
		return nil
	}
	return new(w.Draws)
}

// DrawsIndirectly reports whether a statement's text may have an operator or a cast whose function draws.
func (s *Schema) DrawsIndirectly(text []byte) bool {
	if len(s.behavior.draws.indirect) == 0 {
		return false
	}
	text = foldText(text)
	return slices.ContainsFunc(s.behavior.draws.indirect, func(name indirectName) bool { return name.in(text) })
}

// drawWalk follows a statement through the catalog.
type drawWalk struct {
	Draws
	*drawIndex
	seen   map[uint32]pgcatalog.Events
	called map[*drawingFunction]bool
	depth  int // of functions and rules
}

func (x *drawIndex) walk() drawWalk {
	return drawWalk{drawIndex: x, seen: map[uint32]pgcatalog.Events{}, called: map[*drawingFunction]bool{}}
}

func (w *drawWalk) add(to *[]uint32, sequence uint32) {
	if w.ByCode = w.ByCode || w.depth > 0; !slices.Contains(*to, sequence) {
		*to = append(*to, sequence)
	}
}

// use takes a relation that is read, and with events written by code that may leave out any column.
func (w *drawWalk) use(oid uint32, events pgcatalog.Events) {
	r := w.relations[oid]
	seen, read := w.seen[oid]
	if r == nil || read && events&^seen == 0 {
		return
	}
	if w.seen[oid] |= events; events != 0 {
		w.write(r, Change{Events: events}, false)
	}
	if !read && r.Kind != "m" {
		w.uses(r.Uses, 0)
	}
}

// uses takes what an expression or a query of the catalog depends on.
func (w *drawWalk) uses(u pgcatalog.Uses, events pgcatalog.Events) {
	for _, oid := range u.Relations {
		if r := w.relations[oid]; r != nil && r.Kind == "S" {
			w.add(&w.Others, oid)
		} else {
			w.use(oid, events)
		}
	}
	for _, oid := range u.Functions {
		w.call(w.functions[oid])
	}
}

func (w *drawWalk) write(r *pgcatalog.Relation, c Change, sharded bool) {
	for i, column := range r.Columns {
		given := i < c.Leading || slices.Contains(c.Given, column.Name)
		if column.Identity != "" && !sharded && c.Leading != math.MaxInt { // OVERRIDING USER VALUE draws all the same
			given = false
		}
		if given || c.spares(column.Name) || c.Events&(pgcatalog.OnInsert|pgcatalog.OnDefault) == 0 {
			continue
		}
		at := slices.IndexFunc(r.Code, func(c pgcatalog.Code) bool { return c.Kind == "default" && c.Name == column.Name })
		switch {
		case column.Sequence != 0 && sharded:
			w.add(&w.Sharded, column.Sequence)
		case column.Sequence != 0:
			w.add(&w.Others, column.Sequence)
		case column.UsesSequence && (at < 0 || len(r.Code[at].Uses.Relations) == 0):
			w.Any = true
		case at >= 0:
			w.uses(r.Code[at].Uses, 0)
		}
	}
	w.depth++
	defer func() { w.depth-- }()
	for _, code := range r.Code {
		if code.Kind != "default" && code.Events&c.Events != 0 {
			f := w.functions[code.Function]
			if w.call(f); f != nil && f.Language == "c" { // such as autoinc
				w.Any, w.ByCode = true, true
			}
			w.uses(code.Uses, pgcatalog.OnAny)
			w.Defers = w.Defers || code.Deferrable
		}
	}
	for _, oid := range w.children[r.OID] { // a row may change its partition, whose defaults do not run
		if child := w.relations[oid]; child != nil {
			w.write(child, Change{Events: c.Events | pgcatalog.OnInsert | pgcatalog.OnDelete, Leading: math.MaxInt}, false)
		}
	}
	for _, a := range r.Actions {
		if a.After&c.Events != 0 {
			w.use(a.Table, a.Causes)
		}
	}
	if r.Kind == "v" {
		w.uses(r.Uses, c.Events)
	}
}

// call takes a function, which is nil if it is built in.
func (w *drawWalk) call(f *drawingFunction) {
	if f == nil || w.called[f] {
		return
	}
	w.called[f] = true
	w.Any, w.ByCode = w.Any || f.any, w.ByCode || f.any
	w.Reads, w.Catches = w.Reads || f.reads, w.Catches || f.catches
	w.depth++
	defer func() { w.depth-- }()
	for oid, events := range f.relations {
		if r := w.relations[oid]; r == nil || r.Kind != "S" {
			w.use(oid, events)
		} else if f.draws {
			w.add(&w.Others, oid)
		}
	}
	for _, called := range f.calls {
		w.call(called)
	}
	w.uses(pgcatalog.Uses{Functions: f.Uses.Functions}, 0)
}
