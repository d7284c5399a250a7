package bind

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
)

// This file tells what the code that a statement makes the server run needs beyond the statement's own shard keys.
// codesearch.go reads that code, and codekeys.go proves that it stays within one shard key.

// EachShard is the comment by which a function says that it means each shard's own copy of a table.
const EachShard = "/* ringside: each shard */"

// Need is something that a shard may lack.
type Need uint8

// The needs of code.
const (
	NeedsAllRows  Need = iota // it may use rows of other shard keys
	NeedsHome                 // it may use what only the home shard has
	NeedsOneShard             // it runs once for a statement, and would run on each of the statement's shards
	NeedsSequence             // it may draw from its shard's copy of a sequence
)

// Code is a trigger, rule, default, constraint or function with one of its needs.
type Code struct {
	Kind, Name string
	Table      string // schema.table; empty for a function
	Sharded    bool   // it runs on the shard of its row, and not on the home shard
	Need       Need
	Uses       string // as a message names it; for NeedsSequence, schema.sequence
	Other      string // the sharded or home table that Uses is of, if it is of one
}

// String says what is wrong with the code.
func (c Code) String() string {
	subject := fmt.Sprintf("the %s %s", c.Kind, c.Name)
	if c.Table != "" {
		subject += " of " + c.Table
	}
	switch c.Need {
	case NeedsOneShard:
		return subject + " " + c.Uses + ", and would do so on each shard"
	case NeedsSequence:
		return subject + " may draw from the sequence " + c.Uses + ", of which each shard has its own copy"
	}
	return subject + " may use " + c.Uses
}

// Cure says what a user can do about it.
func (c Code) Cure() string {
	const orVouch = " If it is right on one shard as it is, give it or its function the comment 'ringside: local'."
	switch {
	case c.Need == NeedsSequence:
		return "Use gen_random_uuid() instead, or give the sequence one increment on all shards, and different starts " +
			"above the highest value in use."
	case c.Need == NeedsOneShard:
		return "Write one shard key at a time, or use a row trigger." + orVouch
	case c.Need == NeedsHome:
		return "Shard the tables that it writes by the same key, and make those that it reads reference tables." + orVouch
	case c.Sharded && c.Kind != "trigger" && c.Kind != "function":
		return "Do its work in a row trigger that keeps to the row's shard key." + orVouch
	case c.Sharded:
		return "Confine each of its statements to the row's shard key, without dynamic SQL." + orVouch
	}
	return "Shard all of these tables by the same key, or do its work in a statement of its own."
}

// CodeRun sums up the code that a statement may run. Its slices are shared: read only.
type CodeRun struct {
	Needs []Code // of the code of tables, and of the functions behind operators and casts
	// Called are the needs of the functions that it calls by name. Routing keeps such a statement on the home shard, so
	// they matter only after a hint.
	Called []Code
	// Dynamic says that some of the code runs statements that cannot be read beforehand.
	Dynamic bool
	// CallsDynamic says that a function which the statement calls by name does, and so may run an argument as SQL.
	CallsDynamic bool

	Defines bool    // it may run DDL or TRUNCATE
	Effects Effects // of Notifies, ChangesSettings, LocalSettings and UnnamedSettings
	// Catches says that it may handle a unique violation, which it cannot if the other row is on another shard.
	Catches bool
	// LocksCopy names a reference table whose rows the statement locks. Each shard's copy has its own locks.
	LocksCopy string
	// LocksParent names one of Schema.Parents that the code locks FOR UPDATE, which would not stop children elsewhere.
	LocksParent string
	MayLock     HiddenLocks
	// Signals says that a function which the statement calls by name may signal a server process.
	Signals bool
	// Measures says that a function or a view which the statement names may ask for the size of a table.
	Measures bool
}

// Empty reports whether the code gives no reason to look at the statement again.
func (r *CodeRun) Empty() bool {
	return len(r.Needs) == 0 && len(r.Called) == 0 && !r.Dynamic && !r.Defines && r.Effects == 0 &&
		r.LocksCopy == "" && r.LocksParent == "" && r.MayLock == 0 && !r.Measures
}

// Change is a statement's write of one relation.
type Change struct {
	Relation Name
	Events   pgcatalog.Events
	// An INSERT gives values to the columns in Given, or to so many Leading ones. Their defaults do not run.
	Given   []string
	Leading int
	// Defaulted are the only columns whose defaults an UPDATE runs. With OnDefault, nil stands for any.
	Defaulted []string
}

// spares reports whether an UPDATE is known not to run a column's default.
func (c Change) spares(column string) bool {
	return c.Defaulted != nil && !slices.Contains(c.Defaulted, column)
}

// conduct is what some code may do. The texts name one example each.
type conduct struct {
	sharded, home, dynamic  string
	shardedTable, homeTable string // that those name, if they do
	once                    string // what it does that is not a sum over the shard keys of its statement's rows
	sequences               []string
	defines                 bool
	byKey                   bool   // it may use sharded rows that have the key of its own row
	catches, signals        bool   // see CodeRun
	measures                bool   // likewise
	locked                  *Table // a sharded table that it locks against others who do the same
	effects                 Effects
	mayLock                 HiddenLocks
	changes                 []change
	keyLocked               []*pgcatalog.Relation // reference tables and their views, see Names.KeyLocked
}

// change is a Change whose relation is resolved.
type change struct {
	*relation
	Change
}

// tableCode is code of a relation that does anything of note.
type tableCode struct {
	*pgcatalog.Code
	conduct
}

// needs lists those of some conduct, each as like.
func (c *conduct) needs(like Code) (all []Code) {
	add := func(need Need, uses, table string) {
		if uses != "" {
			like.Need, like.Uses, like.Other = need, uses, table
			all = append(all, like)
		}
	}
	add(NeedsAllRows, c.sharded, c.shardedTable)
	if like.Sharded {
		add(NeedsHome, c.home, c.homeTable)
		add(NeedsOneShard, c.once, "")
		for _, name := range c.sequences {
			add(NeedsSequence, name, "")
		}
	}
	return all
}

// cause is what has led to a write. A later one outweighs an earlier one.
type cause uint8

const (
	byStatement    cause = iota
	byDeferredCode       // which may wait for the commit
	byShardedTable       // by its code or its cascades
)

func (c *tableCode) needsOn(r *relation, by cause) []Code {
	like := Code{Kind: c.Kind, Name: c.Name, Table: r.row.Schema + "." + r.row.Name, Sharded: r.kind == shardedRelation}
	if like.Sharded {
		like.Table = r.table.Name
	}
	did := c.conduct
	// Dynamic SQL is audited while it runs on the home shard. That takes a statement which itself leaves the sharded
	// tables alone, as the cascade of a reference table may not, and code that does not wait for the commit. Both hold
	// for all that has led to the write too.
	unaudited := like.Sharded || r.copied || c.Deferrable || by != byStatement
	if did.sharded == "" && unaudited {
		did.sharded = did.dynamic
	}
	needs := did.needs(like)
	if by == byShardedTable && c.sharded == "" {
		for i := range needs {
			needs[i].Sharded = true // dynamic SQL counts as that of the sharded table, with its cure
		}
	}
	return needs
}

// Code returns the needs of the code of all tables.
func (s *Schema) Code() []Code { return s.code }

// ShardedOIDs returns the home shard's OIDs of the sharded tables and their partitions.
func (s *Schema) ShardedOIDs() []uint32 { return s.shardedOIDs }

// Notifies reports whether any function or rule may send a notification.
func (s *Schema) Notifies() bool { return s.notifies }

// CodeOf returns what a statement may run.
func (s *Schema) CodeOf(st *Names, path []string) CodeRun {
	if !s.sharded {
		return CodeRun{}
	}
	w := codeWalk{schema: s}
	w.MayLock = st.MayLock
	for _, c := range st.Changes {
		w.change(change{s.relation(path, c.Relation.Schema, c.Relation.Name), c}, true)
	}
	for _, name := range st.Relations {
		if r := s.relation(path, name.Schema, name.Name); r != nil {
			w.Dynamic = w.Dynamic || r.dynamic
			w.Measures = w.Measures || r.measures && (r.row.Kind != "m" || st.Refreshes)
		}
	}
	for _, name := range st.Locked {
		if r := s.relation(path, name.Schema, name.Name); r != nil {
			w.LocksCopy = cmp.Or(w.LocksCopy, s.referenceIn(r.row, map[uint32]bool{}))
		}
	}
	direct := len(w.Needs)
	for _, name := range st.Functions {
		f, known := s.function(path, name.Schema, name.Name)
		if len(f.overloads) == 0 && (known || BuiltinOf(name).Unlisted()) { // it is temporary, or newer than the schema
			w.Dynamic, w.Defines = true, true
			w.CallsDynamic = true
		}
		for _, overload := range f.overloads {
			if did := s.conducts[overload]; did != nil {
				w.add(did, did.needs(Code{Kind: "function", Name: overload.Name, Sharded: true}))
				w.Signals, w.Measures = w.Signals || did.signals, w.Measures || did.measures
				w.CallsDynamic = w.CallsDynamic || did.dynamic != ""
			}
		}
	}
	w.Needs, w.Called = w.Needs[:direct:direct], w.Needs[direct:]
	return w.CodeRun
}

// referenceIn names a reference table that a relation is, or that a view reads; empty if there is none.
func (s *Schema) referenceIn(row *pgcatalog.Relation, seen map[uint32]bool) (name string) {
	if row == nil || seen[row.OID] {
		return ""
	}
	if seen[row.OID] = true; row.Kind != "v" {
		if r := s.relation(nil, row.Schema, row.Name); r != nil && r.kind == referenceRelation {
			return row.Schema + "." + row.Name
		}
		return ""
	}
	for _, oid := range row.Uses.Relations {
		name = cmp.Or(name, s.referenceIn(s.rows[oid], seen))
	}
	return name
}

// CodeOfTable returns the needs of what a write of a table may run, if it leaves any column to its default. It is
// for a write that no audit follows, so dynamic SQL that may take a lock needs all rows.
func (s *Schema) CodeOfTable(oid uint32, events pgcatalog.Events) []Code {
	w := codeWalk{schema: s}
	if row := s.rows[oid]; row != nil {
		w.change(change{s.relations[Name{row.Schema, row.Name}], Change{Events: events}}, false)
		if w.Dynamic && w.MayLock.Complete() != 0 {
			return append(w.Needs, Code{Kind: "code", Name: "on writes", Table: row.Schema + "." + row.Name,
				Sharded: true, Uses: "a lock on any table, by dynamic SQL"})
		}
	}
	return w.Needs
}

// SequencesOfTable returns the needs for sequences that a write of a table has beyond those of its own serial columns.
func (s *Schema) SequencesOfTable(oid uint32, events pgcatalog.Events) []Code {
	w := codeWalk{schema: s}
	w.change(change{s.relationByOID(oid), Change{Events: events}}, true)
	return slices.DeleteFunc(w.Needs, func(c Code) bool { return c.Need != NeedsSequence })
}

// indirectName is a text by which a statement may call a function without naming it, such as that of an operator.
type indirectName []byte

func indirectNames(f *pgcatalog.Function) []indirectName {
	return each.Map(slices.Concat(f.Operators, f.Aliases), func(text string) indirectName {
		return indirectName(strings.ToLower(text))
	})
}

// keywordsOf has, by an indirect name, the other ways to write it.
var keywordsOf = map[string]*regexp.Regexp{
	"::": regexp.MustCompile(`cast`),
	"=":  regexp.MustCompile(`\b(in|case|nullif|distinct|using|natural)\b`),
	"<>": regexp.MustCompile(`\bin\b|!=`),
	"<":  between, "<=": between, ">": between, ">=": between,
	"~~": like, "!~~": like, "~~*": like, "!~~*": like, "~": like, "!~": like,
}

var between, like = regexp.MustCompile(`\bbetween\b`), regexp.MustCompile(`\b(i?like|similar)\b`)

// in takes the result of foldText.
func (n indirectName) in(text []byte) bool {
	if keywords := keywordsOf[string(n)]; keywords != nil && keywords.Match(text) {
		return true
	}
	return bytes.Contains(text, n)
}

func foldText(text []byte) []byte { return bytes.ReplaceAll(bytes.ToLower(text), []byte(`"`), nil) }

// indirectCall is a function with needs, by one of its indirect names.
type indirectCall struct {
	name  indirectName
	needs []Code
}

// AddIndirectCode adds to r the functions behind the operators and casts that a statement's text may have.
func (s *Schema) AddIndirectCode(r *CodeRun, text []byte) {
	if len(s.indirect) == 0 {
		return
	}
	text = foldText(text)
	for _, call := range s.indirect {
		if call.name.in(text) {
			r.Needs = slices.Concat(r.Needs, call.needs)
		}
	}
}

// codeWalk follows changes through triggers, cascades, partitions and views.
type codeWalk struct {
	CodeRun
	schema *Schema
	cause  cause // of the present change
	seen   map[reached[relation]]pgcatalog.Events
	ran    map[reached[tableCode]]bool
}

// reached is a relation or its code with a cause, since the needs depend on that.
type reached[T any] struct {
	what *T
	by   cause
}

// raiseCause returns the function that takes the cause back.
func (w *codeWalk) raiseCause(to cause) (restore func()) {
	before := w.cause
	w.cause = max(before, to)
	return func() { w.cause = before }
}

func (w *codeWalk) add(did *conduct, needs []Code) {
	w.Needs = each.AppendNew(w.Needs, needs...)
	w.Dynamic, w.Defines, w.Effects = w.Dynamic || did.dynamic != "", w.Defines || did.defines, w.Effects|did.effects
	w.Catches = w.Catches || did.catches
	w.MayLock |= did.mayLock
	for _, row := range did.keyLocked {
		w.LocksParent = cmp.Or(w.LocksParent, w.schema.ParentIn(row))
	}
	for _, c := range did.changes {
		w.change(c, false)
	}
}

// change takes a write that names its relation. routed says that it is a client's, for which the sidecar computes the
// shard key and draws the ids on the home shard.
func (w *codeWalk) change(c change, routed bool) {
	if c.relation == nil || c.row == nil {
		return
	}
	if w.seen == nil {
		w.seen, w.ran = map[reached[relation]]pgcatalog.Events{}, map[reached[tableCode]]bool{}
	}
	if c.kind == shardedRelation {
		defer w.raiseCause(byShardedTable)()
	}
	if c.row.Kind == "p" && c.Events&pgcatalog.OnUpdate != 0 { // a row may change its partition
		w.rows(c.relation, pgcatalog.OnInsert|pgcatalog.OnDelete)
	}
	w.rows(c.relation, c.Events)
	for _, code := range c.code {
		run := reached[tableCode]{code, w.cause}
		if code.Kind != "default" || code.Events&c.Events == 0 || c.gives(code.Name) || w.ran[run] {
			continue
		}
		needs := code.needsOn(c.relation, w.cause)
		w.ran[run] = !routed
		if routed && c.kind == shardedRelation {
			needs = slices.DeleteFunc(needs, func(n Code) bool { return c.computesAtHome(n) })
		}
		w.add(&code.conduct, needs)
	}
}

func (c change) gives(column string) bool {
	return c.spares(column) || slices.Contains(c.Given, column) ||
		slices.Contains(c.columns[:min(c.Leading, len(c.columns))], column)
}

// computesAtHome reports whether the need of a default is met when the sidecar splits a client's INSERT.
func (c change) computesAtHome(need Code) bool {
	i := slices.Index(c.columns, need.Name)
	return c.Events&pgcatalog.OnInsert != 0 && need.Need != NeedsAllRows &&
		(need.Name == c.table.Column || need.Need == NeedsSequence && c.row.Columns[i].UsesSequence)
}

// rows takes changes of a relation's rows.
func (w *codeWalk) rows(r *relation, events pgcatalog.Events) {
	written := reached[relation]{r, w.cause}
	if events &^= w.seen[written]; events == 0 {
		return
	}
	w.seen[written] |= events
	for _, code := range r.code {
		if code.Kind != "default" && code.Events&events != 0 {
			w.run(r, code)
		}
	}
	for _, child := range r.children {
		w.rows(child, events)
	}
	for _, a := range r.row.Actions {
		if a.After&events != 0 {
			w.change(change{w.schema.relationByOID(a.Table), Change{Events: a.Causes}}, false)
		}
	}
	if !r.row.Reacts {
		events &^= pgcatalog.OnDefault // an assignment takes the default of a view, and never that of its table
	}
	for _, oid := range r.row.Uses.Relations {
		if base := w.schema.relationByOID(oid); r.row.Kind == "v" && base != r {
			w.change(change{base, Change{Events: events}}, false)
		}
	}
}

// run takes a trigger, rule or constraint of a relation, once for each cause.
func (w *codeWalk) run(r *relation, code *tableCode) {
	run := reached[tableCode]{code, w.cause}
	if w.ran[run] {
		return
	}
	w.ran[run] = true
	if code.Deferrable {
		defer w.raiseCause(byDeferredCode)()
	}
	w.add(&code.conduct, code.needsOn(r, w.cause))
}

func (s *Schema) relationByOID(oid uint32) *relation {
	if row := s.rows[oid]; row != nil {
		return s.relations[Name{row.Schema, row.Name}]
	}
	return nil
}
