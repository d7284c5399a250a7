package origin

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
)

// column is one column of a table, decoded from the answer to columnsSQL. A domain counts as its base type.
type column struct {
	Num           int16
	Type          uint32 // its own oid, also of a domain
	Base          string // pg_type.typname of the base type
	Shown         string // the type as PostgreSQL writes it
	NotNull       bool
	Generated     bool
	Numbered      bool // generated always as identity: it can be a key, and never be updated
	Nested        bool // it is read as a JSON array or object: an array, a composite, or a type with a cast to json
	Deterministic bool // equal only if the bytes are
	Domain        bool
	Typmod        int // of the base type; -1: none
}

// columnsSQL gives the columns of the pg_class row c as a JSON object, by name.
const columnsSQL = `
with recursive base as (
	select a.attnum, a.atttypid as type, a.atttypmod as typmod from pg_catalog.pg_attribute a
	where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped
	union all
	select b.attnum, t.typbasetype, t.typtypmod
	from base b join pg_catalog.pg_type t on t.oid = b.type where t.typtype = 'd'
)
select pg_catalog.json_object_agg(a.attname, pg_catalog.json_build_object(
	'num', a.attnum, 'type', a.atttypid::bigint,
	'base', t.typname, 'shown', pg_catalog.format_type(a.atttypid, a.atttypmod),
	'notNull', a.attnotnull, 'generated', a.attgenerated <> '', 'numbered', a.attidentity = 'a',
	'nested', t.typcategory in ('A', 'C') or t.typname <> 'jsonb' and exists (
		select from pg_catalog.pg_cast k where k.castsource = t.oid and k.casttarget = 'pg_catalog.json'::regtype),
	'deterministic', coalesce(l.collisdeterministic, true), 'domain', t.oid <> a.atttypid, 'typmod', b.typmod))
from base b
join pg_catalog.pg_type t on t.oid = b.type and t.typtype <> 'd'
join pg_catalog.pg_attribute a on a.attrelid = c.oid and a.attnum = b.attnum
left join pg_catalog.pg_collation l on l.oid = a.attcollation`

// holds says why a key's value cannot be stored in the column as it is, "" if it can. PostgreSQL would take some that are too long, and cut off blanks at their end: the
// row would be stored under another key than the one that was written.
func (c column) holds(value []byte) string {
	const lengthWord = 4 // counted in the typmod of a character type
	switch {
	case c.Base == "varchar" && c.Typmod >= 0 && utf8.RuneCount(value) > c.Typmod-lengthWord:
		return "the key's value is too long for type " + c.Shown
	case c.Base == "int2" && !fits(value, 16), c.Base == "int4" && !fits(value, 32):
		return "the key's value is out of range for type " + c.Shown
	}
	return ""
}

// fits reports whether a key's canonical number has so many bits at most.
func fits(number []byte, bits int) bool {
	_, err := strconv.ParseInt(string(number), 10, bits)
	return err == nil
}

func (c column) isInteger() bool {
	return c.Base == "int2" || c.Base == "int4" || c.Base == "int8"
}

func (c column) isJSON() bool { return c.Base == "json" || c.Base == "jsonb" }

func quote(name string) string { return pgx.Identifier{name}.Sanitize() }

// empty is a row of the table, as SQL, into which given values are filled. json_populate_record would have each value that is not given pass its type if there were no row at all, and a
// domain may refuse NULL: so where there are domains it is a row whose values are NULL without having passed.
func (t *table) empty() string {
	names, domains := make([]string, 0, len(t.columns)), false
	for name, c := range t.columns {
		names, domains = append(names, name), domains || c.Domain
	}
	if !domains {
		return "null::" + t.quoted
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(t.columns[a].Num, t.columns[b].Num) })
	for i, name := range names {
		names[i] = "(select " + quote(name) + " from " + t.quoted + " where false)"
	}
	return "row(" + strings.Join(names, ", ") + ")::" + t.quoted
}
