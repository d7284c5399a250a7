package origin

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// table is what a shard says of one table. Immutable.
type table struct {
	asked   time.Time // the shard, for it
	quoted  string    // the name as it stands in a statement
	columns map[string]column
}

// column is one column of a table. A domain counts as its base type.
type column struct {
	num           int16
	base          string // pg_type.typname of the base type
	shown         string // the type as PostgreSQL writes it
	notNull       bool
	generated     bool
	numbered      bool // generated always as identity: it can be a key, and never be updated
	nested        bool // an array or a composite, which is read as JSON
	deterministic bool // equal only if the bytes are
	domain        bool
	typmod        int // of the base type; -1: none
}

// holds says why a key's value cannot be stored in the column as it is, "" if it can. PostgreSQL would take some that are too long, and cut off blanks at their end: the
// row would be stored under another key than the one that was written.
func (c column) holds(value []byte) string {
	const lengthWord = 4 // counted in the typmod of a character type
	switch {
	case c.base == "varchar" && c.typmod >= 0 && utf8.RuneCount(value) > c.typmod-lengthWord:
		return "the key's value is too long for type " + c.shown
	case c.base == "int2" && !fits(value, 16), c.base == "int4" && !fits(value, 32):
		return "the key's value is out of range for type " + c.shown
	}
	return ""
}

// fits reports whether a key's canonical number has so many bits at most.
func fits(number []byte, bits int) bool {
	_, err := strconv.ParseInt(string(number), 10, bits)
	return err == nil
}

func (c column) isInteger() bool {
	return c.base == "int2" || c.base == "int4" || c.base == "int8"
}

func (c column) isJSON() bool { return c.base == "json" || c.base == "jsonb" }

// quoteTable quotes a table name as keyspaces give it: name or schema.name, unquoted.
func quoteTable(name string) string { return pgx.Identifier(strings.Split(name, ".")).Sanitize() }

func quote(name string) string { return pgx.Identifier{name}.Sanitize() }

const columnsSQL = `
with recursive base as (
	select a.attnum, a.attname, a.attnotnull, a.attgenerated <> '' as generated, a.attidentity = 'a' as numbered, t.typcategory in ('A', 'C') as nested,
		pg_catalog.format_type(a.atttypid, a.atttypmod) as shown, coalesce(c.collisdeterministic, true) as deterministic,
		t.typname, t.typtype, t.typbasetype, t.typtype = 'd' as domain, a.atttypmod as typmod, t.typtypmod
	from pg_catalog.pg_attribute a
	join pg_catalog.pg_type t on t.oid = a.atttypid
	left join pg_catalog.pg_collation c on c.oid = a.attcollation
	where a.attrelid = pg_catalog.to_regclass($1) and a.attnum > 0 and not a.attisdropped
	union all
	select b.attnum, b.attname, b.attnotnull, b.generated, b.numbered, b.nested, b.shown, b.deterministic, t.typname, t.typtype, t.typbasetype, b.domain, b.typtypmod, t.typtypmod
	from base b join pg_catalog.pg_type t on t.oid = b.typbasetype
	where b.typtype = 'd'
)
select attnum, attname::text, typname::text, shown, attnotnull, generated, numbered, nested, deterministic, domain, typmod from base where typtype <> 'd'`

// empty is a row of the table, as SQL, into which given values are filled. json_populate_record would have each value that is not given pass its type if there were no row at all, and a
// domain may refuse NULL: so where there are domains it is a row whose values are NULL without having passed.
func (t *table) empty() string {
	names, domains := make([]string, 0, len(t.columns)), false
	for name, c := range t.columns {
		names, domains = append(names, name), domains || c.domain
	}
	if !domains {
		return "null::" + t.quoted
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(t.columns[a].num, t.columns[b].num) })
	for i, name := range names {
		names[i] = "(select " + quote(name) + " from " + t.quoted + " where false)"
	}
	return "row(" + strings.Join(names, ", ") + ")::" + t.quoted
}

// fetchTable asks for a table's columns. Its error for a table that is not there has the SQLSTATE that PostgreSQL would give.
func fetchTable(ctx context.Context, conn *pgx.Conn, name string) (*table, error) {
	t := &table{asked: time.Now(), quoted: quoteTable(name), columns: map[string]column{}}
	rows, err := conn.Query(ctx, columnsSQL, pgx.QueryExecModeExec, t.quoted) // not prepared: it is asked when those are lost, too
	if err != nil {
		return nil, err
	}
	var attname string
	var c column
	_, err = pgx.ForEachRow(rows, []any{&c.num, &attname, &c.base, &c.shown, &c.notNull, &c.generated, &c.numbered, &c.nested, &c.deterministic, &c.domain, &c.typmod}, func() error {
		t.columns[attname] = c
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(t.columns) == 0 {
		return nil, &pgconn.PgError{Severity: "ERROR", Code: codeUndefinedTable, Message: "table " + t.quoted + " does not exist"}
	}
	return t, nil
}

// tableLife is for how long what is known of a table is relied on. A column that is retyped, or computed by the database from now on or no longer, need not make a
// statement fail.
const tableLife = 5 * time.Second

// table returns what is known of a table, asking the shard the first time and every tableLife. With refresh it asks anyway.
func (p *pool) table(ctx context.Context, conn *pgx.Conn, name string, refresh bool) (*table, error) {
	if !refresh {
		p.tables.Lock()
		t := p.tables.byName[name]
		p.tables.Unlock()
		if t != nil && time.Since(t.asked) < tableLife {
			return t, nil
		}
	}
	t, err := fetchTable(ctx, conn, name)
	if err != nil {
		return nil, err
	}
	p.tables.Lock()
	defer p.tables.Unlock()
	p.tables.byName[name] = t
	return t, nil
}
