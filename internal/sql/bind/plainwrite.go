package bind

import (
	"bytes"
	"slices"

	"ringside/internal/pgcatalog"
)

// Events are kinds of changes of rows, with the bits that pg_trigger.tgtype has for them.
type Events uint8

// The events.
const (
	OnInsert Events = 4
	OnDelete Events = 8
	OnUpdate Events = 16
)

// PlainTable is an ordinary table that a statement names.
type PlainTable struct {
	Name   Name   // as the statement has it
	Schema string // in which the search path finds it
	OnHome bool   // only the home shard has its rows
}

// PlainWrite describes an INSERT, UPDATE or DELETE that writes one table, and names only ordinary ones. It has all that
// the shard must confirm of them. It is shared: read only.
type PlainWrite struct {
	PlainTable
	Reads  []PlainTable // the other tables
	Events Events
	Kept   []string // the columns of the primary key that the statement does not assign

	ShardBy string // empty for a home table

	outline   *Outline
	relations []Name
	columns   []pgcatalog.Column
}

// PlainWrite returns nil unless the tables of a statement are as that type says. The caller judges its functions.
func (s *Schema) PlainWrite(o *Outline, names *Names, path []string) *PlainWrite {
	if o == nil || o.root == nil || o.root.write == nil || len(names.Written) != 1 {
		return nil
	}
	w, target := o.root.write, names.Written[0]
	table, row := s.plainTable(target, path)
	r := s.relation(path, target.Schema, target.Name)
	if row == nil || r.copied || w.merge != nil || w.currentOf {
		return nil
	}
	plain := &PlainWrite{
		PlainTable: table, Events: w.events(), Kept: slices.DeleteFunc(slices.Clone(row.PrimaryKey), w.assigns),
		outline: o, relations: names.Relations, columns: row.Columns,
	}
	if r.kind == shardedRelation {
		plain.ShardBy = r.table.Column
	}
	for _, name := range names.Relations {
		read, row := s.plainTable(name, path)
		if row == nil {
			return nil
		}
		if name != target && !slices.Contains(plain.Reads, read) {
			plain.Reads = append(plain.Reads, read)
		}
	}
	return plain
}

// plainTable returns no row unless a name is that of an ordinary table.
func (s *Schema) plainTable(name Name, path []string) (PlainTable, *pgcatalog.Relation) {
	qualified, _ := s.Qualify(path, name)
	row := s.behavior.draws.relations[s.behavior.relations[qualified]]
	r := s.relation(path, name.Schema, name.Name)
	if row == nil || r == nil || row.Kind != "r" || len(row.Parents) > 0 {
		return PlainTable{}, nil
	}
	if r.kind != homeRelation && r.kind != shardedRelation && r.kind != referenceRelation {
		return PlainTable{}, nil
	}
	return PlainTable{Name: name, Schema: row.Schema, OnHome: r.kind == homeRelation}, row
}

func (w *write) events() (events Events) {
	if len(w.insertions) > 0 {
		events |= OnInsert
	}
	if len(w.assignments) > 0 {
		events |= OnUpdate
	}
	if events == 0 {
		return OnDelete
	}
	return events
}

func (w *write) assigns(column string) bool {
	return slices.ContainsFunc(w.assignments, func(a assignment) bool { return a.column == column })
}

// KeyColumn is all that the reading of a column's values from a statement assumes.
type KeyColumn struct {
	Name     string `json:"name"`
	Place    int    `json:"place"` // among the table's columns, from 1
	Type     uint32 `json:"type"`
	Modifier int32  `json:"modifier"`
}

// Column reports false if the table lacks a column, or the text of its values depends on more than the value.
func (p *PlainWrite) Column(name string) (KeyColumn, bool) {
	i := slices.IndexFunc(p.columns, func(c pgcatalog.Column) bool { return c.Name == name })
	if i < 0 {
		return KeyColumn{}, false
	}
	c := p.columns[i]
	key := keyTypeOf(c)
	fits := !c.Generated && (key.isInteger() || key.isText() || key.class == uuidClass)
	return KeyColumn{Name: name, Place: i + 1, Type: c.Type, Modifier: c.Modifier}, fits
}

// MayUpdateOther reports whether ON CONFLICT may update a row whose value in a column is not the inserted one, because
// the arbiter may be a unique index without that column.
func (p *PlainWrite) MayUpdateOther(column string) bool {
	w := p.outline.root.write
	return w.conflict != nil && len(w.assignments) > 0 && !slices.Contains(w.conflict.columns, column)
}

// Confine returns the proof that the old and new values of a column, in all rows that the statement changes, are among
// its operands. It returns nil if there is none that rests on the column alone.
func (p *PlainWrite) Confine(column string) *Proof {
	c, fits := p.Column(column)
	if !fits || p.MayUpdateOther(column) || len(p.Reads) > 0 {
		return nil
	}
	table := &Table{ShardedTable{Name: p.Name.String(), Column: column}, keyTypeOf(p.columns[c.Place-1])}
	r := &relation{kind: shardedRelation, row: &pgcatalog.Relation{}, table: table}
	for _, c := range p.columns {
		r.columns = append(r.columns, c.Name)
	}
	keyedByColumn := &Schema{sharded: true, relations: map[Name]*relation{{p.Schema, p.Name.Name}: r}}
	proof := p.outline.Prove(keyedByColumn, []string{p.Schema}, p.relations)
	if proof.Failure.Reason != "" || !proof.HasOperands() {
		return nil
	}
	return &proof
}

// Written returns the values of a proof of PlainWrite.Confine for the statement of the last Reset. It fails if there is
// none, if there are more than MaxValues, or if one is not understood.
func (r *KeyReader) Written(proof *Proof) ([]Key, bool) {
	if valuesOf(proof.keys) > MaxValues {
		return nil, false
	}
	keys, _ := r.Keys(nil, proof)
	// Another use of a parameter may give it the type char(n) or name, which would cut such a value.
	const maxName = 63
	mayBeCut := func(k Key) bool { return len(k.Text) > maxName || bytes.HasSuffix(k.Text, []byte(" ")) }
	return keys, len(keys) > 0 && len(keys) <= MaxValues && !slices.ContainsFunc(keys, mayBeCut)
}
