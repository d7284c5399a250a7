package bind

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"ringside/internal/pgcatalog"
)

// This file tells which DDL leaves a schema usable, so that nobody has to wait for the catalogs after it.

// Definition is what a DDL statement shows of itself. It defines no function, operator or domain.
type Definition struct {
	Relations []Name   // every mention of a relation
	Created   Name     // the one of them that it creates, if any
	Functions []Name   // that it stores a call of, as in a default or a trigger
	Indirect  []string // its types and operators, by which it may call further ones

	// OfTables says that it only creates, alters, indexes or drops the tables that it names, and that a write of
	// another relation runs no more code afterwards than before.
	OfTables bool
	Drops    bool // it drops its Relations
	Cascades bool // and whatever depends on them, or on the part of them that it drops
	Enables  bool // it enables a trigger or a rule, which a schema lacks while it is disabled
}

// CallsUsers reports whether the DDL stores a call of a function that is not known to be built in.
func (d *Definition) CallsUsers() bool {
	return slices.ContainsFunc(d.Functions, func(f Name) bool { return BuiltinOf(f).Unlisted() })
}

// Outdated is what a schema may be wrong about after DDL. It travels between sidecars as JSON.
type Outdated struct {
	All     bool     `json:"all,omitempty"`     // any name
	Names   []string `json:"names,omitempty"`   // of tables, in whatever schema
	Created []Name   `json:"created,omitempty"` // new relations, whose use changes no setting
}

// Outdates returns what DDL outdates of s, after the earlier DDL of some lags, which may be nil. It reports false if s
// must be replaced at once: the DDL may change how a statement is routed, or may lead to code that changes the session.
// spread says that there are several shards.
func (s *Schema) Outdates(d *Definition, path []string, spread bool, earlier ...*Lag) (Outdated, bool) {
	j := definitionJudge{Definition: d, schema: s, index: &s.behavior.users, path: path, earlier: earlier}
	if j.mayAddSetter() || j.hidesOwnRelation() {
		return Outdated{}, false
	}
	var o Outdated
	if d.Created.Name != "" && !j.index.hasEventTrigger {
		o.Created = []Name{j.created()}
	}
	names, confined := j.tables()
	o.Names, o.All = names, !confined
	if !s.sharded && !spread {
		return o, true
	}
	return o, confined && j.keepsRoutes(names, spread)
}

type definitionJudge struct {
	*Definition
	schema  *Schema
	index   *userIndex
	path    []string
	earlier []*Lag
}

// created returns the name of the new relation, with the schema that the server chooses for it.
func (j definitionJudge) created() Name {
	var first string
	if ids := j.schema.identifiers; ids != nil {
		exists := func(schema string) bool { return IsTemporarySchema(schema) || slices.Contains(ids.Schemas, schema) }
		if i := slices.IndexFunc(j.path, exists); i >= 0 {
			first = j.path[i]
		}
	}
	return Name{cmp.Or(j.Created.Schema, first), j.Created.Name}
}

// schemasOf returns the schemas that have or have had a relation or a type of a name.
func (j definitionJudge) schemasOf(name string) []string {
	schemas := slices.Clone(j.index.schemas[name])
	for _, lag := range j.earlier {
		if lag != nil {
			schemas = append(schemas, lag.created[name]...)
		}
	}
	slices.Sort(schemas)
	return slices.Compact(schemas)
}

// isKnown reports whether a relation of a name exists, or is being created by this DDL.
func (j definitionJudge) isKnown(name Name) bool {
	return name == j.Created || len(j.schemasOf(name.Name)) > 0
}

// mayAddSetter reports whether the use of some relation may change the session after the DDL, without the schema
// knowing.
func (j definitionJudge) mayAddSetter() bool {
	setters := &j.schema.behavior.setters
	if len(setters.known) == 0 { // there is no catalog
		return true
	}
	changes, missing := j.schema.SessionChangesOf(&Names{Functions: j.Functions})
	isWatched := func(f Name) bool { return BuiltinOf(f).Home == HomeAdvisoryLocks || Measures(f) }
	if len(missing) > 0 || slices.ContainsFunc(j.Functions, isWatched) {
		return true
	}
	if !setters.all.Any() {
		return false
	}
	j.schema.AddIndirectSessionChanges(&changes, j.indirectText())
	if changes.Any() || j.Enables || j.index.hasEventTrigger {
		return true
	}
	if j.OfTables {
		return false
	}
	return slices.ContainsFunc(j.Relations, func(r Name) bool {
		read, write := setters.changes[objectUse{readUse, r.Name}], setters.changes[objectUse{writeUse, r.Name}]
		return read.Any() || write.Any() || !j.isKnown(r)
	})
}

func (j definitionJudge) indirectText() []byte { return []byte(strings.Join(j.Indirect, " ")) }

// hidesOwnRelation reports whether the new relation has the name of one of ringside's, which no client may change.
func (j definitionJudge) hidesOwnRelation() bool {
	return slices.Contains(j.index.schemas[j.Created.Name], "ringside")
}

// tables returns the names of the tables that the DDL changes. It reports false if it may change other relations too,
// or what another name stands for.
func (j definitionJudge) tables() (names []string, confined bool) {
	if !j.OfTables || j.index.hasEventTrigger || j.shadows() {
		return nil, false
	}
	for _, name := range j.Relations {
		rows := j.index.named(name.Name)
		if len(rows) == 0 && !isASCII(name.Name) { // it may be in another encoding than the catalog's
			return nil, false
		}
		names = append(names, name.Name)
		for _, row := range rows {
			table := j.tableOf(row)
			if table == nil {
				return nil, false
			}
			names = append(names, table.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), true
}

// tableOf returns the table that a relation is or indexes, or nil unless that is an ordinary one without children.
func (j definitionJudge) tableOf(row *pgcatalog.Relation) *pgcatalog.Relation {
	objects := &j.schema.behavior.draws
	table := objects.relations[cmp.Or(row.Table, row.OID)]
	if table == nil || table.Kind != "r" || len(objects.children[table.OID]) > 0 {
		return nil
	}
	return table
}

// shadows reports whether the DDL may hide a relation or type of another schema, or uncover one.
func (j definitionJudge) shadows() bool {
	if j.Drops {
		return slices.ContainsFunc(j.Relations, func(r Name) bool { return len(j.schemasOf(r.Name)) > 1 })
	}
	if j.Created.Name == "" {
		return false
	}
	created := j.created()
	elsewhere := func(schema string) bool { return schema != created.Schema }
	unsure := created.Schema == "" || IsTemporarySchema(created.Schema)
	return unsure || slices.ContainsFunc(j.schemasOf(created.Name), elsewhere)
}

// keepsRoutes reports whether all that the DDL changes is on the home shard alone, and uses nothing of other shards.
// It then needs neither a review nor a fence. names are those of its tables.
func (j definitionJudge) keepsRoutes(names []string, spread bool) bool {
	if j.callsAcrossShards() {
		return false
	}
	for _, name := range j.Relations {
		described := len(j.index.named(name.Name)) > 0
		switch {
		case !j.isKnown(name) && (!j.Drops || j.Cascades): // it may just have been made directly
			return false
		case described && j.Cascades: // a sharded table may use its row type or its sequences
			return false
		}
	}
	var reached Lag
	reached.Add(j.schema, Outdated{Names: names})
	if reached.all {
		return false
	}
	for word := range reached.words {
		if slices.ContainsFunc(j.index.relations[word], j.isPlaced) {
			return false
		}
	}
	// A function that mentions a table needs the home shard once that exists.
	isNew := j.Created.Name != "" && len(j.index.named(j.Created.Name)) == 0
	return !spread || !isNew || len(j.index.users[longestWord(j.Created.Name)]) == 0
}

func (j definitionJudge) isPlaced(row *pgcatalog.Relation) bool {
	r := j.schema.relations[Name{row.Schema, row.Name}]
	return r != nil && (r.kind == shardedRelation || r.copied)
}

// callsAcrossShards reports whether code that the DDL stores may need more than the home shard.
func (j definitionJudge) callsAcrossShards() bool {
	run := j.schema.CodeOf(&Names{Functions: j.Functions}, j.path)
	j.schema.AddIndirectCode(&run, j.indirectText())
	return !run.Empty() || slices.ContainsFunc(j.Functions, func(name Name) bool {
		f, _ := j.schema.Function(j.path, name.Schema, name.Name)
		return f.Table != nil || f.Queries || isSequenceFunction(name) // the sequence may be a sharded table's
	})
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(c rune) bool { return c >= utf8.RuneSelf })
}
