package mover

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
)

// description is what one shard says of its tables.
type description struct {
	check.Shard
	tables []table // the guarded ones, by name
}

// withoutCode is what a move reads. Deps.Unmet judges triggers and functions, which depends on the cluster's format.
var withoutCode = fetch.Parts{Guards: true}

// withRules is what is read of a shard in order to compare it with another.
var withRules = fetch.Parts{Guards: true, Rules: true}

func describeShard(ctx context.Context, conn *pgx.Conn, name string, parts fetch.Parts) (description, error) {
	db, err := fetch.Definitions(ctx, conn, parts)
	if err != nil {
		return description{}, err
	}
	if slices.ContainsFunc(db.Tables, func(t *pgcatalog.Table) bool { return t.HasGuard && t.Guard == nil }) {
		return description{}, errNoSchema // it must not pass for a shard without sharded tables
	}
	return newDescription(check.Shard{Name: name, Definitions: db}), nil
}

// newDescription is pure.
func newDescription(s check.Shard) description {
	d := description{Shard: s}
	for _, t := range s.Tables {
		if t.HasGuard {
			d.tables = append(d.tables, newTable(t))
		}
	}
	slices.SortFunc(d.tables, func(a, b table) int { return strings.Compare(a.Name, b.Name) })
	addLinks(d.tables)
	return d
}

// describe lists the guarded tables of a shard, by name.
func describe(ctx context.Context, conn *pgx.Conn) ([]table, error) {
	d, err := describeShard(ctx, conn, "", withoutCode)
	return d.tables, err
}

func newTable(def *pgcatalog.Table) table {
	t := table{
		def: def, OID: int64(def.OID), Name: def.Quoted, Schema: def.Schema, Relation: def.Name, Rows: def.Rows(),
		Muted: check.Muted(def), May: check.MayMove(def),
	}
	if g := def.Guard; g != nil {
		t.ShardColumn, t.Stored, t.Indexed = g.Column, g.Stored, g.Indexed
		t.ShardBy = cmp.Or(def.QuotedColumns([]string{g.Column})...)
	}
	byName := func(a, b pgcatalog.TableColumn) int { return strings.Compare(a.Name, b.Name) }
	for _, c := range slices.SortedFunc(slices.Values(def.Columns), byName) {
		t.Columns = append(t.Columns, column{Name: c.Quoted, Type: c.Type, Generated: c.Generated != "", NotNull: c.NotNull})
	}
	for _, name := range def.PrimaryKey().Columns {
		if c := def.Column(name); c != nil {
			t.Key = append(t.Key, column{Name: c.Quoted, Type: c.Type, Text: c.Collation != ""})
		}
	}
	return t
}

func tableNamed(tables []table, name string) *table {
	if i := slices.IndexFunc(tables, func(t table) bool { return t.Name == name }); i >= 0 {
		return &tables[i]
	}
	return nil
}

// findings applies the rules to the shard's guarded tables. Its reference tables are those that have the triggers, and
// the expected ones. A plan expects all of the cluster's, since a move waits for the copies; a cut-over expects none.
// Cures name a table as one of the keyspaces does. Pure.
func (d description) findings(keyspaces, expected []string) []check.Finding {
	var l check.Layout
	for i := range d.tables {
		t := &d.tables[i]
		l.Sharded = append(l.Sharded, check.Sharded{Table: t.argument(d.Definitions, keyspaces), Column: t.ShardColumn})
	}
	isReference := map[string]bool{}
	for _, t := range d.Tables {
		if t.HasReferenceGuard || slices.Contains(expected, t.Plain()) {
			l.Reference, isReference[t.Plain()] = append(l.Reference, check.Reference{Table: t.Plain(), Planned: true}), true
		}
	}
	// What only keeps a reference table from being copied counts while a copy is missing: see copyRefusals.
	// Deps.Unmet judges the probes of unique indexes, which a move to one shard does not need.
	return slices.DeleteFunc(check.Findings(d.Definitions, l), func(f check.Finding) bool {
		return isReference[f.Table] && f.Level < check.Wrong || f.Kind == check.Unprobed
	})
}

// argument returns the name that one of the keyspaces has for the table, or else its full name.
func (t *table) argument(db *pgcatalog.Definitions, keyspaces []string) string {
	if i := slices.IndexFunc(keyspaces, t.is); i >= 0 && db.Find(keyspaces[i]) == t.def {
		return keyspaces[i]
	}
	return t.def.Plain()
}

// differences lists what keeps rows of some tables from going between two shards. Pure.
func differences(a, b description, tables ...[]table) []string {
	var l check.Layout
	for _, t := range slices.Concat(tables...) {
		l.Sharded = append(l.Sharded, check.Sharded{Table: t.def.Plain()})
	}
	return check.Texts(check.Differences(a.Shard, b.Shard, l), check.Finding.Blocks)
}
