package origin

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/pgpool"
	"ringside/internal/tabletoken"
)

// The bounds of a Report's tokens. The triggers' own bound is lower, but starts anew after a rollback to a savepoint.
const (
	mostValueTokens = 1024 // beyond it a table's bulk token stands for its values
	mostTokens      = 3072 // beyond it, which takes a thousand tables, the token of the catalogs stands for all
)

// EndToken notes that the transaction has changed what a token stands for.
func (r *Report) EndToken(id tabletoken.ID) {
	switch {
	case len(r.tokens) >= mostTokens:
		id = tabletoken.Catalog
	case len(r.tokens) >= mostValueTokens && id.IsValue():
		id = id.Bulk()
	}
	r.tokens = each.AppendNew(r.tokens, id)
}

func (r *Report) noteTokens(ids []tabletoken.ID) bool {
	if len(ids) == 0 {
		return false
	}
	for _, id := range ids {
		r.EndToken(id)
	}
	r.notices++
	return true
}

// Tokens returns the tokens that the transaction must end.
func (r *Report) Tokens() []tabletoken.ID { return r.tokens }

// tokenTriggerSQL is the condition that the trigger g ends tokens.
const tokenTriggerSQL = `(g.tgname in ` + changeTriggersSQL + `
	or g.tgname like '` + tabletoken.ValuesTriggerPattern + `')`

// changeTriggersSQL lists the names of the triggers that ringside.stop_reporting drops.
const changeTriggersSQL = `('` + tabletoken.Trigger + `', '` + tabletoken.ReplicaTrigger + `')`

// createLacksReplicaTriggerSQL gives ringside.report_changes the condition by which the sidecars ask for its call.
const createLacksReplicaTriggerSQL = `create or replace function ringside.lacks_replica_trigger(tbl oid) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select ` + pgcatalog.LacksReplicaTriggerSQL + `
	from pg_trigger g where g.tgrelid = tbl and g.tgname = '` + tabletoken.Trigger + `'
$$;
grant execute on function ringside.lacks_replica_trigger(oid) to public;
`

// tokenNeedsSQL lists EndpointNeed. $1, $2, $4: the tables that must report their changes, their ids, and the arguments
// of their row triggers. $3: the epoch of the topology that says so. It takes no lock on a table of the application.
const tokenNeedsSQL = `
with recursive member (root, oid, id, arguments) as (
	select c.oid, c.oid, w.id, w.arguments from unnest($1::text[], $2::text[], $4::text[]) w(name, id, arguments)
	join (pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace)
		on n.nspname || '.' || c.relname = w.name and c.relkind in ('r', 'p') and not c.relispartition
	union all
	select m.root, c.oid, m.id, m.arguments from member m join pg_catalog.pg_inherits h on h.inhparent = m.oid
	join pg_catalog.pg_class c on c.oid = h.inhrelid and c.relispartition and c.relkind in ('r', 'p')
), row_trigger (tbl, name, id) as (
	select tgrelid, tgname, pg_catalog.substr(tgname, 17, 16) collate "default" from pg_catalog.pg_trigger
	where tgname like '` + tabletoken.ValuesTriggerPattern + `' and tgparentid = 0
), state as (
	select r.*, (r.root, r.id) in (select tbl, id from row_trigger) as is_keyed,
		(t.token, t.arguments) is distinct from (r.id, r.arguments) as differs
	from member r left join lateral (` + pgcatalog.TokenTriggersSQL + `) t on true
), need (what, without, sql, tbl, exclusive) as (
	select 'the trigger ` + tabletoken.Trigger + `', 'results that read it are not cached',
		pg_catalog.format('select ringside.report_changes(%s::oid, %L)', s.oid, s.id), s.oid, false
	from state s where s.differs and s.arguments = '' and not s.is_keyed
	union all
	select distinct case s.arguments when '' then 'the removal of the keyed columns'
			else pg_catalog.format('the keyed columns (%s)', pg_catalog.split_part(s.arguments, ' ', 4)) end,
		'fewer of its results are cached', pg_catalog.format('select ringside.key_table(%s::oid, %L, %L, %s)',
			s.root, s.id, pg_catalog.string_to_array(s.arguments, ' '), $3::bigint), s.root, s.arguments = ''
	from state s where case when s.arguments = '' then s.is_keyed else s.differs end
	union all
	select distinct 'the removal of the trigger ` + tabletoken.Trigger + `',
		'its writes cost as much as if it were cached',
		pg_catalog.format('select ringside.stop_reporting(%s::oid, %s)', t.tgrelid, v.epoch), t.tgrelid, true
	from pg_catalog.pg_trigger t, ringside.view v
	where t.tgname in ` + changeTriggersSQL + ` and t.tgrelid not in (select oid from member) and v.epoch = $3
	union all
	select 'the removal of the trigger ' || t.name, 'its writes cost as much as if it were cached',
		pg_catalog.format('select ringside.drop_values_trigger(%s::oid, %L, %s)', t.tbl, t.name, v.epoch), t.tbl, true
	from row_trigger t, ringside.view v where (t.tbl, t.id) not in (select root, id from member) and v.epoch = $3
)
select d.what || ' on table ' || t.name, d.without, d.sql, d.tbl, t.name,
	case when pg_catalog.pg_has_role(c.relowner, 'usage') then '' else pg_catalog.format(
		'run "%s" there as an administrator', (select ` + pgcatalog.TakeOverSQL + ` from (select c.oid, c.relowner) p)) end,
	d.exclusive
from need d join pg_catalog.pg_class c on c.oid = d.tbl and c.relpersistence <> 't',
	lateral (select (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, d.tbl, 0)).identity) t(name)
where t.name is not null`

// TokenNeeds is EndpointNeeds for cached results: these tables, named as schema.table, must report their changes, and
// no others. epoch is that of the topology which says so. The name of a keyed table is followed by a zero byte and
// the arguments of its row trigger.
func (f *Fleet) TokenNeeds(ctx context.Context, name string, tables []string, epoch uint64) (needs []EndpointNeed, err error) {
	p, err := f.pool(name)
	if err != nil {
		return nil, err
	}
	names, ids, arguments := make([]string, len(tables)), make([]string, len(tables)), make([]string, len(tables))
	for i, table := range tables {
		names[i], arguments[i], _ = strings.Cut(table, "\x00")
		ids[i] = string(tabletoken.Of(names[i]))
	}
	err = p.readForTriggers(ctx, func(batch *pgx.Batch) {
		queueNeeds(batch, &needs, tokenNeedsSQL, names, ids, int64(epoch), arguments)
	})
	if err != nil || len(needs) == 0 {
		return nil, err
	}
	err = p.run(ctx, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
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
