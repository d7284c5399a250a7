package origin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard"
)

// sampleSize is how many shard keys InspectTables reads of a table.
const sampleSize = 1000

// TableQuery asks about one table.
type TableQuery struct {
	Table  string // name or schema.name, unquoted
	Sample string // the column of which some values are wanted; empty: none
}

// TableFacts is what one database says of a table. The zero value means that it has no such table.
type TableFacts struct {
	Name        string // schema.name, unquoted
	Visible     bool   // its name without the schema leads to it too
	Root        string // of its partition tree, which may be the table itself
	GuardedBy   string // the shard key of the guard on Root; empty: there is no guard
	Columns     []string
	ForeignKeys []string // from it or to it
	Estimate    int64    // of its rows
	HasRows     bool
	Sample      []string // the texts of some values of TableQuery.Sample
}

var inspectSQL = `select n.nspname || '.' || c.relname, c.oid is not distinct from ` + shard.ResolveTableSQL("c.relname") + `,
	rn.nspname || '.' || r.relname, r.oid::bigint, pg_catalog.format('%I.%I', n.nspname, c.relname),
	array(select a.attname::text from pg_catalog.pg_attribute a where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped),
	array(select k.conname::text from pg_catalog.pg_constraint k
		where k.contype = 'f' and k.conparentid = 0 and c.oid in (k.conrelid, k.confrelid) order by 1),
	(select coalesce(sum(greatest(l.reltuples, 0)), 0)::bigint from pg_catalog.pg_class l
		where l.relkind = 'r' and (l.oid = c.oid or l.oid in (select relid from pg_catalog.pg_partition_tree(c.oid)))),
	pg_catalog.to_regclass('ringside.sharded_table') is not null
from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace
join pg_catalog.pg_class r on r.oid = coalesce(pg_catalog.pg_partition_root(c.oid), c.oid)
join pg_catalog.pg_namespace rn on rn.oid = r.relnamespace
where c.oid = ` + shard.ResolveTableSQL("$1")

// InspectTables answers queries from a primary's database, which need not be a shard yet. It opens one connection,
// outside of any budget, and takes 15 s at most. The error shows no secret of the DSN.
func InspectTables(ctx context.Context, dsn string, queries []TableQuery) ([]TableFacts, error) {
	all := make([]TableFacts, len(queries))
	err := inspect(ctx, dsn, func(ctx context.Context, conn *pgx.Conn) (err error) {
		for i, q := range queries {
			if all[i], err = inspectTable(ctx, conn, q); err != nil {
				if code(err) == codeNotPermitted {
					err = fmt.Errorf("%w: grant the role of the table's owner to the role of the dsn", err)
				}
				return fmt.Errorf("table %s: %w", q.Table, err)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// inspect calls read with a connection of its own.
func inspect(ctx context.Context, dsn string, read func(context.Context, *pgx.Conn) error) error {
	conf, err := pgpool.Configure(dsn, pgpool.Options{
		ApplicationName: "ringside tables", ForceApplicationName: true, ConnectTimeout: readConnectTimeout, UTF8: true,
	})
	if err != nil {
		return err
	}
	conf.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // the DSN may name a pooler
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, conf.ConnConfig)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	return read(ctx, conn)
}

func inspectTable(ctx context.Context, conn *pgx.Conn, q TableQuery) (f TableFacts, err error) {
	var root int64
	var quoted string
	var installed bool
	err = conn.QueryRow(ctx, inspectSQL, q.Table).
		Scan(&f.Name, &f.Visible, &f.Root, &root, &quoted, &f.Columns, &f.ForeignKeys, &f.Estimate, &installed)
	if errors.Is(err, pgx.ErrNoRows) {
		return TableFacts{}, nil
	}
	if err == nil && installed {
		const sql = `select coalesce(min(shard_by::text), '') from ringside.sharded_table where tbl::oid::bigint = $1`
		err = conn.QueryRow(ctx, sql, root).Scan(&f.GuardedBy)
	}
	if err == nil {
		err = conn.QueryRow(ctx, `select exists (select from `+quoted+`)`).Scan(&f.HasRows)
	}
	if err == nil && f.HasRows && slices.Contains(f.Columns, q.Sample) {
		sql := fmt.Sprintf(`select array(select %[1]s::text from %[2]s where %[1]s is not null limit %[3]d)`, quote(q.Sample), quoted, sampleSize)
		err = conn.QueryRow(ctx, sql).Scan(&f.Sample)
	}
	return f, err
}
