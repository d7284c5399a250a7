package mover

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
)

// table is a table as one shard describes it. Names are quoted.
type table struct {
	def      *pgcatalog.Table
	OID      int64
	Name     string // with its schema
	Schema   string // unquoted
	Relation string // likewise
	Columns  []column
	Key      []column
	Rows     int64  // as estimated
	Bytes    int64  // known only to a plan
	Links    []link // from or to it
	// Muted says that triggers or foreign keys must be kept from seeing what the mover writes.
	Muted bool
	// May says that the role may read, insert and delete all its rows.
	May     bool
	ShardBy string // the column by which it is divided
	// ShardColumn is ShardBy without quotes.
	ShardColumn string
	// Stored: it has the column ringside_vnode. Otherwise only an index has the vnode, if Indexed.
	Stored, Indexed bool
}

type column struct {
	Name, Type         string
	Generated, NotNull bool
	Text               bool // of the key: it is sorted by a collation
}

// vnode is the SQL expression of a row's vnode, as the table's index has it.
// Unless it is stored, each evaluation outside an index condition costs about 4 µs.
func (t *table) vnode() string { return t.vnodeOf("") }

// vnodeOf is vnode with a prefix for the column, such as "r.", for statements that name other tables too.
func (t *table) vnodeOf(prefix string) string {
	if t.Stored {
		return prefix + "ringside_vnode"
	}
	return "ringside.vnode(" + prefix + t.ShardBy + "::text)"
}

// searchable reports whether its rows can be found by their vnode. A table that fails this is refused.
func (t *table) searchable() bool {
	return t.ShardBy != "" && t.May
}

// scanned reports whether a search by vnode has to compute that of every row, as it does between moves.
func (t *table) scanned() bool { return !t.Stored && !t.Indexed }

// stored returns the columns that are copied: all that the database does not compute itself.
func (t *table) stored() []column {
	return slices.DeleteFunc(slices.Clone(t.Columns), func(c column) bool { return c.Generated })
}

// columns lists the stored columns.
func (t *table) columns() string {
	return strings.Join(each.Map(t.stored(), func(c column) string { return c.Name }), ", ")
}

func (t *table) key() string {
	return strings.Join(each.Map(t.Key, func(c column) string { return c.Name }), ", ")
}

// keyTexts is the key as ringside.noted_key has it.
func (t *table) keyTexts() string {
	return strings.Join(each.Map(t.Key, func(c column) string { return c.Name + "::text" }), ", ")
}

// order is the key as pages are sorted by it: on every shard alike, whatever the collation of the database or the column there is, and the version of the library behind that.
func (t *table) order() string {
	names := make([]string, len(t.Key))
	for i, c := range t.Key {
		if names[i] = c.Name; c.Text {
			names[i] += ` collate "C"`
		}
	}
	return strings.Join(names, ", ")
}

// keyLiteral is an expression that writes a row's key as SQL: 'a'::text, '1'::bigint.
func (t *table) keyLiteral() string {
	parts := each.Map(t.Key, func(c column) string {
		return fmt.Sprintf("pg_catalog.format('%%L::%%s', %s, %s)", c.Name, quoteText(c.Type))
	})
	return strings.Join(parts, ` || ', ' || `)
}

// among is the condition that a row is one of those keys, given as a JSON array of arrays, and meets another condition.
func (t *table) among(keys, mine string) string {
	parts := make([]string, len(t.Key))
	for i, c := range t.Key {
		parts[i] = fmt.Sprintf("(k.value ->> %d)::%s", i, c.Type)
	}
	return fmt.Sprintf(`(%s) in (select %s from pg_catalog.jsonb_array_elements(%s::jsonb) k) and %s`, t.key(), strings.Join(parts, ", "), quoteText(keys), mine)
}

// muted reports whether triggers of others have to be kept from firing.
func (t *table) muted() bool { return t.Muted }

// quoteText writes a text literal that means the same whatever standard_conforming_strings is.
func quoteText(s string) string {
	quoted := "'" + strings.ReplaceAll(strings.ReplaceAll(s, `\`, `\\`), "'", "''") + "'"
	if strings.Contains(s, `\`) {
		return " E" + quoted
	}
	return quoted
}
