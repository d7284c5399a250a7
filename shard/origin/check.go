package origin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard/keyspace"
)

// CheckTable reports whether the keyspace's table on that shard can stand behind it: it and its columns exist, the fields of the pattern
// are exactly a primary key or a unique key without NULLs, and the types of those columns give every row exactly one key.
// A keyspace that is not among Config.Keyspaces yet must also name rows like those that share its table. What only
// limits a keyspace is no error, but is logged and listed by Problems.
//
// The error is a *TableError when the table or the configuration must change, anything else when the shard could not be asked.
func (f *Fleet) CheckTable(ctx context.Context, name string, ks *keyspace.Keyspace) error {
	p, err := f.pool(name)
	if err != nil {
		return err
	}
	var fault *TableError
	err = p.run(allowBlank(ctx), pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
		var err error
		fault, err = p.checkTable(ctx, conn, ks)
		return err
	})
	if err == nil && fault != nil {
		return fault
	}
	return err
}

// uniqueSQL lists the keys that ON CONFLICT accepts: unique, whole, over plain columns, checked at once.
const uniqueSQL = `select (x.indkey::int2[])[0:x.indnkeyatts - 1] from pg_catalog.pg_index x
where x.indrelid = $1 and x.indisunique and x.indisvalid and x.indimmediate
	and x.indpred is null and x.indexprs is null
order by x.indisprimary desc, x.indisreplident desc, x.indnkeyatts, x.indexrelid`

// uniqueKeys returns the column numbers of each unique key of t, the primary key first.
func uniqueKeys(ctx context.Context, conn *pgx.Conn, t *table) ([][]int16, error) {
	rows, err := conn.Query(ctx, uniqueSQL, t.oid)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[[]int16])
}

// unusable says why no keyspace can be on t, "" if one can.
func (t *table) unusable() string {
	switch {
	case !t.exists():
		return reasonMissing
	case t.kind != "r" && t.kind != "p":
		return "it is not a table but a view, a foreign table or the like, which has no key"
	case !t.readable:
		return reasonUnreadable
	}
	return ""
}

func (p *pool) checkTable(ctx context.Context, conn *pgx.Conn, ks *keyspace.Keyspace) (*TableError, error) {
	fault := func(column, format string, args ...any) (*TableError, error) {
		return &TableError{Shard: p.name, Keyspace: ks.Name, Table: ks.Table, Column: column, Reason: fmt.Sprintf(format, args...)}, nil
	}
	t, err := p.describe(ctx, conn, ks.Table, true)
	if err != nil {
		return nil, err
	}
	if reason := t.unusable(); reason != "" {
		return fault("", "%s", reason)
	}

	var key []int16
	for _, field := range ks.Fields {
		c, ok := t.columns[field.Name]
		if !ok {
			return fault(field.Name, "the pattern %q names it, but the table has no such column", ks.Pattern)
		}
		if reason := unfit(field, c); reason != "" {
			return fault(field.Name, "%s", reason)
		}
		key = append(key, c.Num)
	}
	uniques, err := uniqueKeys(ctx, conn, t)
	if err != nil {
		return nil, err
	}
	slices.Sort(key)
	if !slices.ContainsFunc(uniques, func(u []int16) bool {
		slices.Sort(u)
		return slices.Equal(u, key)
	}) {
		return fault("", "the fields of the pattern %q (%s) are neither its primary key nor exactly the columns of a unique index",
			ks.Pattern, fieldNames(ks))
	}
	if _, ok := t.columns[ks.Value]; ks.Value != keyspace.WholeRow && !ok {
		return fault(ks.Value, "the keyspace's value names it, but the table has no such column")
	}
	// Once added, the keyspace might become the primary one, and limit those that clients are using.
	if t.family.isSecondary(ks) && p.cfg.Keyspaces.ByName(ks.Name) == nil {
		return fault("", "keyspace %s names the same rows by other key columns or another shard key, so only one of "+
			"the two could be cached and written: give both the same fields and shard_by, or restart the sidecar "+
			"to accept that", t.family.primary.Name)
	}
	return nil, nil
}

// unfit says why a column cannot hold a field of the pattern, "" if it can. Types that compare different texts as equal would give one
// row several keys, each with a cached copy and a shard of its own.
func unfit(field keyspace.Field, c column) string {
	switch {
	case !c.NotNull:
		return "it is part of the key and must be NOT NULL"
	case c.Generated:
		return "it is part of the key and must not be computed by the database"
	}
	switch field.Type {
	case keyspace.Int:
		if !c.isInteger() {
			return fmt.Sprintf("its type is %s, but the pattern says int (smallint, integer or bigint)", c.Shown)
		}
	case keyspace.UUID:
		if c.Base != "uuid" {
			return fmt.Sprintf("its type is %s, but the pattern says uuid", c.Shown)
		}
	default:
		if !c.isText() {
			return fmt.Sprintf("its type is %s, but the pattern says text (text or character varying; "+
				"for integers and uuids write {%s:int} or {%s:uuid})", c.Shown, field.Name, field.Name)
		}
		if !c.Deterministic {
			return "its collation takes different texts for equal, so that one row would have several keys"
		}
	}
	return ""
}

func fieldNames(ks *keyspace.Keyspace) string {
	names := make([]string, len(ks.Fields))
	for i, f := range ks.Fields {
		names[i] = f.Name
	}
	return strings.Join(names, ", ")
}
