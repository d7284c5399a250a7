package origin

import (
	"context"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/pgpool"
	"ringside/internal/tabletoken"
)

// mostTokens bounds the tokens of a Report. Beyond it the token of the catalogs stands for all.
const mostTokens = 1024

// EndToken notes that the transaction has changed what a token stands for.
func (r *Report) EndToken(id tabletoken.ID) {
	if len(r.tokens) >= mostTokens {
		id = tabletoken.Catalog
	}
	r.tokens = each.AppendNew(r.tokens, id)
}

// Tokens returns the tokens that the transaction must end.
func (r *Report) Tokens() []tabletoken.ID { return r.tokens }

// tokenNeedsSQL lists EndpointNeed. $1, $2: the tables that must report their changes, and their ids. $3: the epoch of
// the topology that says so. It takes no lock on a table of the application.
const tokenNeedsSQL = `
with recursive member (root, oid, id) as (
	select c.oid, c.oid, w.id from unnest($1::text[], $2::text[]) w(name, id)
	join (pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace)
		on n.nspname || '.' || c.relname = w.name and c.relkind in ('r', 'p') and not c.relispartition
	union all
	select m.root, c.oid, m.id from member m join pg_catalog.pg_inherits h on h.inhparent = m.oid
	join pg_catalog.pg_class c on c.oid = h.inhrelid and c.relispartition and c.relkind in ('r', 'p')
), need (what, without, sql, tbl, exclusive) as (
	select 'the trigger ` + tabletoken.Trigger + `', 'results that read it are not cached',
		pg_catalog.format('select ringside.report_changes(%s::oid, %L)', m.oid, m.id), m.oid, false
	from member m where ringside.token_of(m.oid) is distinct from m.id
	union all
	select 'the removal of the trigger ` + tabletoken.Trigger + `', 'its writes cost as much as if it were cached',
		pg_catalog.format('select ringside.stop_reporting(%s::oid, %s)', t.tgrelid, v.epoch), t.tgrelid, true
	from pg_catalog.pg_trigger t, ringside.view v
	where t.tgname = '` + tabletoken.Trigger + `' and t.tgrelid not in (select oid from member) and v.epoch = $3
)
select d.what || ' on table ' || t.name, d.without, d.sql, d.tbl, t.name,
	case when pg_catalog.pg_has_role(c.relowner, 'usage') then '' else pg_catalog.format(
		'run "grant %s to %I" there, or make %2$I the owner of the table', c.relowner::regrole, current_user) end,
	d.exclusive
from need d join pg_catalog.pg_class c on c.oid = d.tbl and c.relpersistence <> 't',
	lateral (select (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, d.tbl, 0)).identity) t(name)
where t.name is not null`

// TokenNeeds is EndpointNeeds for cached results: these tables, named as schema.table, must report their changes, and
// no others. epoch is that of the topology which says so.
func (f *Fleet) TokenNeeds(ctx context.Context, name string, tables []string, epoch uint64) (needs []EndpointNeed, err error) {
	p, err := f.pool(name)
	if err != nil {
		return nil, err
	}
	ids := each.Map(tables, func(table string) string { return string(tabletoken.Of(table)) })
	err = p.run(ctx, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
		var batch pgx.Batch
		batch.Queue(`select pg_catalog.set_config('jit', 'off', true)`) // the planner overestimates recursive queries
		batch.Queue(tokenNeedsSQL, tables, ids, int64(epoch)).Query(func(rows pgx.Rows) (err error) {
			needs, err = pgx.CollectRows(rows, pgx.RowToStructByPos[EndpointNeed])
			return err
		})
		if err := conn.SendBatch(ctx, &batch).Close(); err != nil || len(needs) == 0 {
			return err
		}
		lacking, err := lackingForTokens(ctx, conn)
		for i := range needs {
			if isRemoval := needs[i].Exclusive; lacking != nil && !isRemoval {
				needs[i].Cure = lacking.Cause() + ": " + lacking.Cure()
			}
		}
		return err
	})
	return needs, err
}

// lackingForTokens returns the withheld functions for which ringside.end_token would fail; nil if there are none.
func lackingForTokens(ctx context.Context, conn *pgx.Conn) (pgcatalog.Withheld, error) {
	withheld, err := fetch.Withheld(ctx, conn, pgcatalog.MessageTrialSQL())
	if err != nil || len(withheld) == 0 {
		return nil, err
	}
	// Before version 16 the function writes its message at every wal_level.
	var emits, installed bool
	err = conn.QueryRow(ctx, `select pg_catalog.current_setting('wal_level') = 'logical',
	pg_catalog.to_regclass('ringside.schema_version') is not null`).Scan(&emits, &installed)
	if err == nil && installed && !emits {
		err = conn.QueryRow(ctx, `select coalesce(max(version) < 16, false) from ringside.schema_version`).Scan(&emits)
	}
	if err != nil || !emits {
		return nil, err
	}
	return withheld, nil
}
