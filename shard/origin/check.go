package origin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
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
	ctx = allowBlank(ctx)
	t, err := p.describeAnew(ctx, pgpool.Control, ks.Table)
	if err != nil {
		return err
	}
	if fault := p.misfit(t, ks); fault != nil {
		return fault
	}
	return p.prepareCodeCheck(ctx, t)
}

// uniqueSQL lists the keys of the pg_class row c that ON CONFLICT accepts: unique, whole, over plain columns, checked
// at once.
const uniqueSQL = `select pg_catalog.json_agg((x.indkey::int2[])[0:x.indnkeyatts - 1]
	order by x.indisprimary desc, x.indisreplident desc, x.indnkeyatts, x.indexrelid)
from pg_catalog.pg_index x where x.indrelid = c.oid and x.indisunique and x.indisvalid and x.indimmediate
	and x.indpred is null and x.indexprs is null`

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

// misfit returns why a table cannot stand behind a keyspace, or nil. It does no I/O.
func (p *pool) misfit(t *table, ks *keyspace.Keyspace) *TableError {
	fault := func(column, format string, args ...any) *TableError {
		return &TableError{Shard: p.name, Keyspace: ks.Name, Table: ks.Table, Column: column, Reason: fmt.Sprintf(format, args...)}
	}
	if reason := t.unusable(); reason != "" {
		return fault("", "%s", reason)
	}

	for _, field := range ks.Fields {
		if _, ok := t.columns[field.Name]; !ok {
			return fault(field.Name, "the pattern %q names it, but the table has no such column", ks.Pattern)
		}
	}
	if column, reason := t.unfitKey(ks); reason != "" {
		return fault(column, "%s", reason)
	}
	if _, ok := t.columns[ks.Value]; ks.Value != keyspace.WholeRow && !ok {
		return fault(ks.Value, "the keyspace's value names it, but the table has no such column")
	}
	// Once added, the keyspace might become the primary one, and limit those that clients are using.
	if t.family.isSecondary(ks) && p.cfg.Keyspaces.ByName(ks.Name) == nil {
		return fault("", "keyspace %s %s", t.family.primary.Name, reasonConflict)
	}
	return nil
}

const reasonConflict = "names the same rows by other key columns or another shard key, so only one of the two could " +
	"be cached and written: give both the same fields and shard_by, or restart the sidecar to accept that"

// IsConflict reports whether the keyspace fits its table, but not another keyspace of that table.
func (e *TableError) IsConflict() bool { return strings.HasSuffix(e.Reason, reasonConflict) }

// unfitKey says why the fields of ks do not give each row exactly one key, and which column is at fault if one is. The
// reason is empty if they do, and also if a column is missing, which every statement notices by itself.
func (t *table) unfitKey(ks *keyspace.Keyspace) (column, reason string) {
	if strings.Count(t.quoted, ".") > 1 { // the search path has led to such a schema
		return "", pgcatalog.DotReason
	}
	var key []int16
	for _, field := range ks.Fields {
		c, ok := t.columns[field.Name]
		if !ok {
			return "", ""
		}
		if reason := unfit(field, c); reason != "" {
			return field.Name, reason
		}
		key = append(key, c.Num)
	}
	slices.Sort(key)
	for _, unique := range t.uniques {
		if slices.Equal(slices.Sorted(slices.Values(unique)), key) {
			return "", ""
		}
	}
	return "", fmt.Sprintf("the fields of the pattern %q (%s) are neither its primary key nor exactly the columns of "+
		"a unique index", ks.Pattern, fieldNames(ks))
}

// unfitKeys returns the reasons of unfitKey for the served keyspaces of t, by name, each with its cure.
func (t *table) unfitKeys() map[string]string {
	reasons := map[string]string{}
	for _, ks := range t.among {
		column, reason := t.unfitKey(ks)
		if column != "" {
			reason = "column " + column + " cannot hold the key, as " + reason
		}
		if ks.Table == t.name && reason != "" {
			reasons[ks.Name] = reason + ": change the table or the keyspace"
		}
	}
	return reasons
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
	names := each.Map(ks.Fields, func(f keyspace.Field) string { return f.Name })
	return strings.Join(names, ", ")
}
