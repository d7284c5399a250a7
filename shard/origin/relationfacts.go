package origin

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/tabletoken"
	"ringside/shard"
)

// RelationFacts is what decides whether results that read a table or a view can be cached. A partitioned table stands
// for its whole tree.
type RelationFacts struct {
	Schema, Table string // unquoted
	Visible       bool   // its name without the schema leads to it too
	Kind          string // pg_class.relkind
	Root          string // schema.table of its partition tree; empty unless it is a partition
	Own           bool   // it is one of ringside's
	Extension     string // that it belongs to
	Inheritance   bool   // it has a parent or a child, and not by partitioning

	Foreign, Unlogged, Temporary bool
	RowSecurity                  bool
	Subscribed                   bool   // a subscription writes it
	Grant                        string // lets the session's role add triggers; empty: it may
	// Triggered says that all of the tree has the triggers which report its changes, and AnyTrigger that any part has
	// one of them.
	Triggered, AnyTrigger bool

	lacking *pgcatalog.Withheld // what the trigger would lack; nil: nothing
}

// Name returns schema.table, unquoted.
func (f RelationFacts) Name() string { return f.Schema + "." + f.Table }

// relationFactsSQL lists RelationFacts. $1: the names, without schemas, or null for all. It locks none of them.
var relationFactsSQL = `
select n.nspname::text, c.relname::text, c.oid is not distinct from ` + shard.ResolveTableSQL("c.relname") + `,
	c.relkind::text,
	coalesce((select rn.nspname || '.' || r.relname from pg_catalog.pg_class r
		join pg_catalog.pg_namespace rn on rn.oid = r.relnamespace
		where c.relispartition and r.oid = pg_catalog.pg_partition_root(c.oid)), ''),
	n.nspname = 'ringside' and c.relname = any (` + shard.OwnRelationsSQL + `),
	coalesce((select e.extname::text from pg_catalog.pg_depend d join pg_catalog.pg_extension e on e.oid = d.refobjid
		where d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass and d.objid = c.oid and d.deptype = 'e' limit 1), ''),
	c.relkind <> 'p' and not c.relispartition and (exists (select from pg_catalog.pg_inherits where inhrelid = c.oid)
		or exists (select from pg_catalog.pg_inherits where inhparent = c.oid)),
	parts.*
from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace, lateral (
	with recursive tree (oid) as (
		select c.oid
		union all select h.inhrelid from tree join pg_catalog.pg_inherits h on h.inhparent = tree.oid and c.relkind = 'p'
	)
	select bool_or(p.relkind = 'f'), bool_or(p.relpersistence = 'u'), bool_or(p.relpersistence = 't'),
		bool_or(p.relrowsecurity), bool_or(p.oid in (select srrelid from pg_catalog.pg_subscription_rel)),
		coalesce(min(` + pgcatalog.TakeOverSQL + `)
			filter (where not pg_catalog.pg_has_role(p.relowner, 'usage')), ''),
		bool_and(g.tgenabled is not distinct from 'A' and not ` + pgcatalog.LacksReplicaTriggerSQL + `),
		bool_or(g.oid is not null or exists (
			select from pg_catalog.pg_trigger g where g.tgrelid = p.oid and ` + tokenTriggerSQL + `))
	from tree join pg_catalog.pg_class p on p.oid = tree.oid
	left join pg_catalog.pg_trigger g on g.tgrelid = p.oid and g.tgname = '` + tabletoken.Trigger + `'
) parts
where c.relkind in ('r', 'p', 'f', 'v', 'm') and n.nspname not in ('pg_catalog', 'information_schema')
	and ($1::text[] is null or c.relname = any ($1::text[]::name[]))
order by 1, 2`

// Relations is what one database says of its tables and views.
type Relations struct {
	All      []RelationFacts
	WALLevel string
}

// InspectRelations returns the tables and views that have one of the names in any schema, or all if names is nil.
// It connects as InspectTables does.
func InspectRelations(ctx context.Context, dsn string, names []string) (r Relations, err error) {
	err = inspect(ctx, dsn, func(ctx context.Context, conn *pgx.Conn) error {
		r, err = ReadRelations(ctx, conn, names)
		return err
	})
	return r, err
}

// ReadRelations is InspectRelations on a session that is in no transaction.
func ReadRelations(ctx context.Context, conn *pgx.Conn, names []string) (r Relations, err error) {
	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		// The planner's guess at a recursive query is high enough for JIT, which takes longer than the query.
		const sql = `select pg_catalog.current_setting('wal_level'), pg_catalog.set_config('jit', 'off', true)`
		if err := tx.QueryRow(ctx, sql).Scan(&r.WALLevel, nil); err != nil {
			return err
		}
		rows, err := tx.Query(ctx, relationFactsSQL, names)
		if err == nil {
			r.All, err = pgx.CollectRows(rows, pgx.RowToStructByPos[RelationFacts])
		}
		return err
	})
	if err != nil {
		return r, err
	}
	lacking, err := lackingForTokens(ctx, conn)
	if lacking != nil {
		for i := range r.All {
			r.All[i].lacking = &lacking
		}
	}
	return r, err
}

// Uncacheable says why ringside cannot learn of every change of what a query of the relation returns, and what to do.
// Both are empty if it can. The texts do not name the relation, so that several can share them.
func (f RelationFacts) Uncacheable() (reason, cure string) {
	switch {
	case f.Own:
		return "it is ringside's own", "name the application's tables"
	case f.Temporary:
		return "it is temporary", "name a permanent table"
	case f.Kind == "v":
		return "it is a view", "cache the tables that it reads, and its results are cached too"
	case f.Kind == "m":
		return "it is a materialized view, whose refresh fires no trigger", "store its rows in a table"
	case f.Root != "":
		return "it is a partition", "cache " + f.Root + ", which covers all its partitions"
	case f.Foreign:
		return "it is a foreign table or has one as a partition", "store its rows in a table"
	case f.Unlogged:
		return "it is unlogged or has an unlogged partition, which a crash empties", "run ALTER TABLE ... SET LOGGED"
	case f.Inheritance:
		return "it has a parent or a child by inheritance", "use partitions, or run ALTER TABLE ... NO INHERIT"
	case f.RowSecurity:
		return "it has row security", "leave it uncached, or run ALTER TABLE ... DISABLE ROW LEVEL SECURITY"
	case f.lacking != nil:
		return f.lacking.Cause() + ", which its trigger calls", f.lacking.Cure()
	case f.Subscribed:
		return "a subscription writes it, which fires no statement trigger", "take it out of the subscription"
	case strings.Contains(f.Schema+f.Table, "."):
		return pgcatalog.DotReason, pgcatalog.DotFix
	case f.Grant != "":
		return "ringside's role may not put a trigger on it", `run "` + f.Grant + `" as an administrator`
	}
	return "", ""
}
