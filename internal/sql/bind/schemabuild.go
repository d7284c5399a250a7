package bind

import (
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"unicode"

	"ringside/internal/pgcatalog"
)

var lastSerial atomic.Uint64

// NewSchema returns the schema of a catalog. Without sharded and reference tables it takes every name for that of a
// home table or a function, and the catalog may be empty. It then proves no function harmless.
func NewSchema(c pgcatalog.Snapshot, sharded []ShardedTable, references ...ReferenceTable) *Schema {
	if len(sharded) == 0 && len(references) == 0 {
		return &Schema{serial: lastSerial.Add(1), behavior: newBehavior(c), identifiers: c.Identifiers}
	}
	b := newSchemaBuilder(c)
	b.schema.identifiers = c.Identifiers
	b.markSharded(sharded)
	b.markIndexes()
	b.markDependents()
	b.markReferences(references)
	b.markNeedsHome()
	b.markNextval()
	b.markPolicies()
	b.markCode()
	b.listCode()
	for _, o := range b.objects {
		if o.relation == nil {
			b.schema.settings = AppendCustomSettings(b.schema.settings, o.source)
			b.schema.functions[o.name] = b.schema.functions[o.name].merge(o.function)
		}
	}
	return b.schema
}

// object is a relation or one function, in the graph of what uses what.
type object struct {
	name   Name
	users  []*object // that the catalog records as depending on it
	runsAs string    // the role whose rights it uses; empty: the current one

	relation *relation // nil for a function
	row      *pgcatalog.Relation
	children []*object
	// expressions are those of the relation that call built-in functions of note.
	expressions []pgcatalog.Expression

	function  function
	immutable bool
	source    string
}

type schemaBuilder struct {
	schema    *Schema
	objects   []*object
	relations map[uint32]*object
	functions map[uint32]*object
	mentions  map[string][]*object // the functions that have a word in their source
	byWord    map[string][]*object // see named
	// aliased are the expressions of domains, operators and casts that call built-in functions of note.
	aliased []pgcatalog.Expression
}

// named returns the objects whose names begin with a word. Only a schema with code or policies pays for the index.
func (b *schemaBuilder) named(word string) []*object {
	if b.byWord == nil {
		b.byWord = make(map[string][]*object, len(b.objects))
		for _, o := range b.objects {
			first := firstWord(o.name.Name)
			b.byWord[first] = append(b.byWord[first], o)
		}
	}
	return b.byWord[word]
}

func newSchemaBuilder(c pgcatalog.Snapshot) *schemaBuilder {
	b := &schemaBuilder{
		schema: &Schema{
			serial:    lastSerial.Add(1),
			sharded:   true,
			behavior:  newBehavior(c),
			relations: map[Name]*relation{},
			rows:      map[uint32]*pgcatalog.Relation{},
			functions: make(map[Name]function, len(c.Functions)),
			words:     map[string]*Table{},

			policiesByWord: map[string][]Policy{},
			conducts:       map[*pgcatalog.Function]*conduct{},
		},
		relations: map[uint32]*object{},
		functions: make(map[uint32]*object, len(c.Functions)),
		mentions:  map[string][]*object{},
	}
	for i := range c.Relations {
		b.relations[c.Relations[i].OID] = b.addRelation(&c.Relations[i])
	}
	for i := range c.Functions {
		b.functions[c.Functions[i].OID] = b.addFunction(&c.Functions[i])
	}
	for _, e := range c.Expressions {
		if o := b.relations[e.Relation]; o != nil {
			o.expressions = append(o.expressions, e)
		} else if e.Alias != nil {
			b.aliased = append(b.aliased, e)
		}
	}
	link := func(user *object, used []uint32, among map[uint32]*object) {
		for _, oid := range used {
			if o := among[oid]; o != nil {
				o.users = append(o.users, user)
			}
		}
	}
	for _, r := range c.Relations {
		o := b.relations[r.OID]
		link(o, r.Uses.Relations, b.relations)
		link(o, r.Uses.Functions, b.functions)
		for _, oid := range r.Parents {
			if parent := b.relations[oid]; parent != nil {
				parent.children, o.users = append(parent.children, o), append(o.users, parent)
			}
		}
	}
	for _, f := range c.Functions {
		link(b.functions[f.OID], f.Uses.Relations, b.relations)
		link(b.functions[f.OID], f.Uses.Functions, b.functions)
	}
	return b
}

func (b *schemaBuilder) addRelation(row *pgcatalog.Relation) *object {
	r := &relation{kind: homeRelation, row: row}
	b.schema.rows[row.OID] = row
	switch {
	case IsSystemSchema(row.Schema):
		r.kind = catalogRelation
	case row.Kind == "m":
		r.kind = materializedRelation
	case row.Kind == "S":
		r.kind = sequenceRelation
	case row.Kind == "i" || row.Kind == "I":
		r.kind = indexRelation
	}
	for _, c := range row.Columns {
		r.columns = append(r.columns, c.Name)
	}
	o := &object{name: Name{row.Schema, row.Name}, relation: r, row: row, runsAs: row.RunsAs}
	b.objects, b.schema.relations[o.name] = append(b.objects, o), r
	return o
}

func (b *schemaBuilder) addFunction(f *pgcatalog.Function) *object {
	builtIn := IsSystemSchema(f.Schema)
	o := &object{
		name:      Name{f.Schema, f.Name},
		function:  function{builtIn: builtIn, user: !builtIn, overloads: []*pgcatalog.Function{f}},
		immutable: f.Immutable,
		source:    f.Source,
		runsAs:    f.RunsAs,
	}
	b.objects = append(b.objects, o)
	if f.Source == "" { // as for the thousands of built-in ones
		return o
	}
	for word := range wordsOf(f.Source) {
		if others := b.mentions[word]; len(others) == 0 || others[len(others)-1] != o {
			b.mentions[word] = append(others, o)
		}
	}
	return o
}

// markSharded marks the sharded tables and their partitions. A table that the catalog lacks may have been created
// since, so its name is still known as sharded, but none of its keys is understood.
func (b *schemaBuilder) markSharded(sharded []ShardedTable) {
	byName := map[string]*object{}
	for _, o := range b.relations {
		byName[o.name.Schema+"."+o.name.Name] = o
	}
	for _, t := range sharded {
		o := byName[t.Name]
		if o == nil {
			schema, name, _ := strings.Cut(t.Name, ".")
			o = b.addRelation(&pgcatalog.Relation{Schema: schema, Name: name})
		}
		table := &Table{ShardedTable: t}
		at := slices.Index(o.relation.columns, t.Column)
		// The rows of a table's children by inheritance are not placed by its key.
		if inherited := len(o.children) > 0 && o.row.Kind != "p"; at >= 0 && !inherited {
			table.key = keyTypeOf(o.row.Columns[at])
		}
		o.shard(table)
	}
}

func (o *object) shard(table *Table) {
	o.relation.kind, o.relation.table = shardedRelation, table
	if o.row.Kind == "p" {
		for _, partition := range o.children {
			partition.shard(table)
		}
	}
}

func (b *schemaBuilder) markIndexes() {
	for _, index := range b.objects {
		if index.relation == nil || index.relation.kind != indexRelation {
			continue
		}
		owner := b.relations[index.row.Table]
		if owner != nil {
			owner.relation.keyed = append(owner.relation.keyed, index.row.Involves...)
		}
		if owner == nil || owner.relation.kind != shardedRelation {
			continue
		}
		table := owner.relation.table
		index.relation.table = table
		if !index.row.Unique || slices.Contains(index.row.Distinguishes, table.Column) {
			continue
		}
		b.schema.uniques.add(index.row)
		for owner != nil && owner.relation.table == table {
			owner.relation.crossUnique = append(owner.relation.crossUnique, index.row)
			if len(owner.row.Parents) == 0 {
				break
			}
			owner = b.relations[owner.row.Parents[0]]
		}
	}
}

// spread visits the users of o, and theirs for as long as mark reports a change.
func (b *schemaBuilder) spread(o *object, mark func(*object) bool) {
	for pending := []*object{o}; len(pending) > 0; {
		o, pending = pending[0], pending[1:]
		for _, user := range slices.Concat(o.users, b.mentions[longestWord(o.name.Name)]) {
			if mark(user) {
				pending = append(pending, user)
			}
		}
	}
}

// markDependents gives each object that may reach sharded tables one of them, a switching one if there is any.
func (b *schemaBuilder) markDependents() {
	note := func(o *object, table *Table) {
		word := longestWord(o.name.Name)
		b.schema.words[word] = preferSwitching(b.schema.words[word], table)
	}
	for _, switching := range []bool{true, false} {
		for _, o := range b.objects {
			if o.relation == nil || o.relation.kind != shardedRelation || o.relation.table.Switching != switching {
				continue
			}
			table := o.relation.table
			note(o, table)
			b.spread(o, func(user *object) bool {
				switch {
				case user.relation == nil && user.function.table == nil:
					user.function.table = table
				case user.relation != nil && user.relation.kind == homeRelation:
					user.relation.kind, user.relation.table = dependentRelation, table
				case user.relation != nil && user.relation.kind == materializedRelation && user.relation.table == nil:
					user.relation.table = table
				default:
					return false
				}
				note(user, table)
				return true
			})
		}
	}
}

// homeWords show that a function uses state of the home shard although it may name no relation.
var homeWords = []string{"execute", "nextval", "currval", "lastval", "setval", "notify", "pg_notify"}

func (b *schemaBuilder) markNeedsHome() {
	mark := func(o *object) bool {
		changes := o.relation == nil && !o.immutable && !o.function.needsHome
		o.function.needsHome = o.function.needsHome || changes
		return changes
	}
	for _, o := range b.objects {
		if o.relation != nil && o.relation.kind != catalogRelation && o.relation.kind != indexRelation &&
			o.relation.kind != referenceRelation && o.name.Schema != "ringside" {
			b.spread(o, mark)
		}
	}
	for word := range b.mentions {
		if slices.Contains(homeWords, word) || strings.HasPrefix(word, "pg_") && strings.Contains(word, "_advisory_") {
			b.spread(&object{name: Name{Name: word}}, mark)
		}
	}
}

// wordsOf yields the runs of letters, digits and underscores in a text, in lower case.
func wordsOf(text string) iter.Seq[string] {
	return strings.FieldsFuncSeq(strings.ToLower(text), func(c rune) bool {
		return c < 0x80 && c != '_' && !unicode.IsLetter(c) && !unicode.IsDigit(c)
	})
}

func firstWord(name string) string {
	for word := range wordsOf(name) {
		return word
	}
	return ""
}

// longestWord returns a word that every mention of a name has.
func longestWord(name string) (longest string) {
	for word := range wordsOf(name) {
		if len(word) > len(longest) {
			longest = word
		}
	}
	return longest
}
