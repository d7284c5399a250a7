package bind

import (
	"maps"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
)

// Lag is what a schema may be wrong about, after DDL that it lacks: the tables that the DDL has changed, and all
// objects that lead to them. A nil or zero Lag has nothing.
type Lag struct {
	all     bool
	words   map[string]bool     // the longest word of each name
	created map[string][]string // the schemas of Outdated.Created, by name
}

// Add takes more DDL that s lacks.
func (l *Lag) Add(s *Schema, o Outdated) {
	if l.words == nil {
		l.words, l.created = map[string]bool{}, map[string][]string{}
	}
	l.all = l.all || o.All
	for _, name := range o.Created {
		if schemas := l.created[name.Name]; !slices.Contains(schemas, name.Schema) {
			l.created[name.Name] = append(slices.Clip(schemas), name.Schema)
		}
	}
	index := &s.behavior.users
	var pending []string
	for _, name := range o.Names {
		pending = append(pending, longestWord(name))
	}
	for ; len(pending) > 0; pending = pending[1:] {
		if word := pending[0]; !l.words[word] {
			l.words[word] = true
			l.all = l.all || index.indirect[word]
			pending = append(pending, index.users[word]...)
		}
	}
}

// Clone returns a Lag that Add may change while l is in use.
func (l *Lag) Clone() *Lag {
	if l == nil {
		return &Lag{}
	}
	return &Lag{all: l.all, words: maps.Clone(l.words), created: maps.Clone(l.created)}
}

// Concerns reports whether the schema may be wrong about a statement.
func (l *Lag) Concerns(st *Names) bool {
	if l == nil {
		return false
	}
	has := func(name Name) bool { return l.words[longestWord(name.Name)] }
	// The names in a body are not listed, and neither is that of a sequence, which may have come or gone with its
	// table.
	unlisted := st.Body != "" || slices.ContainsFunc(st.Functions, isSequenceFunction)
	return l.all || unlisted || slices.ContainsFunc(st.Relations, has) || slices.ContainsFunc(st.Functions, has)
}

// HasCreated reports whether the DDL has created a relation of a name, whose use changes no setting.
func (l *Lag) HasCreated(name string) bool { return l != nil && len(l.created[name]) > 0 }

func isSequenceFunction(f Name) bool {
	return f.Name == "nextval" || f.Name == "setval" || f.Name == "currval"
}

// userIndex tells which objects lead to which. It goes by the longest word of each name, so it may tell too many.
type userIndex struct {
	users     map[string][]string // for a word, those of the objects that use or mention an object of that word
	indirect  map[string]bool     // the words of the functions behind operators, casts and domains
	relations map[string][]*pgcatalog.Relation
	schemas   map[string][]string // by whole name, those that have such a relation or type

	hasEventTrigger bool // or a function for one, which may add any DDL to a statement's own
}

func newUserIndex(c pgcatalog.Snapshot, objects *drawIndex) userIndex {
	x := userIndex{
		users: map[string][]string{}, indirect: map[string]bool{},
		relations: make(map[string][]*pgcatalog.Relation, len(c.Relations)),
		schemas:   make(map[string][]string, len(c.Relations)),
	}
	for i := range c.Relations {
		x.addRelation(&c.Relations[i], objects)
	}
	for _, f := range objects.functions {
		x.addFunction(f.Function, objects)
	}
	if c.Identifiers != nil {
		for _, t := range c.Identifiers.Types {
			schema, name, _ := strings.Cut(strings.ReplaceAll(t.Name, `"`, ""), ".")
			x.schemas[name] = append(x.schemas[name], schema)
		}
	}
	return x
}

func (x *userIndex) addRelation(r *pgcatalog.Relation, objects *drawIndex) {
	word := longestWord(r.Name)
	x.relations[word] = append(x.relations[word], r)
	x.schemas[r.Name] = append(x.schemas[r.Name], r.Schema)
	x.linkAll(word, r.Uses, objects)
	for _, code := range r.Code {
		x.linkAll(word, code.Uses, objects)
	}
	for _, policy := range r.Policies {
		x.linkAll(word, policy.Uses, objects)
	}
	x.linkAll(word, pgcatalog.Uses{Relations: objects.children[r.OID]}, objects)
	for _, action := range r.Actions {
		x.linkAll(word, pgcatalog.Uses{Relations: []uint32{action.Table}}, objects)
	}
}

func (x *userIndex) addFunction(f *pgcatalog.Function, objects *drawIndex) {
	word := longestWord(f.Name)
	x.hasEventTrigger = x.hasEventTrigger || f.OnDDL
	x.indirect[word] = x.indirect[word] || len(f.Operators)+len(f.Aliases) > 0
	x.linkAll(word, f.Uses, objects)
	for mentioned := range wordsOf(f.Source) {
		x.link(word, mentioned)
		// The sequence of a serial column is TABLE_COLUMN_seq, and both names may have underscores.
		if table, isSequence := strings.CutSuffix(mentioned, "_seq"); isSequence {
			for strings.Contains(table, "_") {
				table = table[:strings.LastIndexByte(table, '_')]
				x.link(word, table)
			}
		}
	}
}

func (x *userIndex) linkAll(user string, uses pgcatalog.Uses, objects *drawIndex) {
	for _, oid := range uses.Relations {
		if r := objects.relations[oid]; r != nil {
			x.link(user, longestWord(r.Name))
		}
	}
	for _, oid := range uses.Functions {
		if f := objects.functions[oid]; f != nil {
			x.link(user, longestWord(f.Name))
		}
	}
}

func (x *userIndex) link(user, used string) {
	if users := x.users[used]; len(users) == 0 || users[len(users)-1] != user {
		x.users[used] = append(users, user)
	}
}

// named returns the relations of a name, in all schemas.
func (x *userIndex) named(name string) (rows []*pgcatalog.Relation) {
	for _, r := range x.relations[longestWord(name)] {
		if r.Name == name {
			rows = append(rows, r)
		}
	}
	return rows
}
