package origin

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// EndpointNeed is something that the SQL endpoint needs of a shard and that the shard lacks.
type EndpointNeed struct {
	What    string // tells it from the shard's other needs, as in "the deferred guard on table public.users"
	Without string // what happens while it is lacking
	SQL     string // supplies it; may be repeated, by any sidecar
	// Table is to be locked against writers before SQL runs; 0: none is.
	Table     uint32
	TableName string // quoted
	// Cure is what an operator must do because the sidecar's role may not run SQL; empty: it may.
	Cure string
	// Exclusive says that Table is to be locked against readers too.
	Exclusive bool
}

// needsReporter begins EndpointNeed.What for a report trigger.
const needsReporter = "the trigger ringside_report_"

// generateSQL renews the code of sql/18-generate.sql.
const generateSQL = `select ringside.generate()`

// endpointNeedsSQL lists EndpointNeed. $1: the endpoint's users; $2, $3, $4: the tables of keyspaces, the ids of their
// reporters, and their columns in JSON. It takes no lock on a table of the application.
var endpointNeedsSQL = fmt.Sprintf(`
with assumed (oid) as `+pgcatalog.AssumedSQL(`select r.oid from pg_catalog.pg_roles r where r.rolname = any ($1::text[])`)+`,
locking (what, without, sql, tbl) as (
	select 'the deferred guard', 'an open transaction that has written it holds up moves and changes of the ring',
		pg_catalog.format('select ringside.defer_guard(%%s::oid)', u.tbl::oid), u.tbl::oid
	from ringside.undeferred() u
	union all
	select '`+needsReporter+`' || k.id, 'each SQL write of it, and each cascade to it, flushes its keyspaces',
		pg_catalog.format('select ringside.report_table(%%s::oid, %%L, %%L)', c.oid, k.id,
			array(select pg_catalog.jsonb_array_elements_text(k.columns::jsonb))), c.oid
	from (select distinct * from unnest($2::text[], $3::text[], $4::text[])) k(tbl, id, columns)
	join pg_catalog.pg_class c on c.oid = %[1]s::oid
	where case when c.relkind in ('r', 'p') then not ringside.has_report(c.oid, k.id) end
	union all
	select 'the index owner_away', 'statements without a shard key are slower during a move',
		'create index if not exists owner_away on ringside.owner (vnode) where state <> ''owned''',
		'ringside.owner'::regclass
	where pg_catalog.to_regclass('ringside.owner_away') is null
)
select 'USAGE on the schema ringside for ' || g.roles, 'their statements fail with "permission denied"',
	'select pg_catalog.pg_advisory_xact_lock(%[2]d, 0); ' || s.sql || '; grant select on %[3]s to ' || g.roles,
	0::oid, '',
	case when pg_catalog.has_schema_privilege('ringside', 'usage with grant option') then ''
		else pg_catalog.format('run "%%s" there, as the owner of that schema', s.sql) end, false
from (select pg_catalog.string_agg(a.oid::regrole::text, ', ' order by a.oid) from assumed a
	where not pg_catalog.has_schema_privilege(a.oid, 'ringside', 'usage')) g(roles),
	lateral (select 'grant usage on schema ringside to ' || g.roles) s(sql)
where g.roles is not null
union all
select 'the removal of USAGE on the schema ringside from ' || g.roles, 'they cannot be dropped',
	pg_catalog.format('select pg_catalog.pg_advisory_xact_lock(%[2]d, 0); '
		'revoke usage on schema ringside from %%s; revoke select on %[3]s from %%1$s', g.roles), 0::oid, '', '', false
from (select pg_catalog.string_agg(a.oid::regrole::text, ', ' order by a.oid)
	from `+pgcatalog.RevocableUsageSQL()+` a(oid)) g(roles)
where g.roles is not null and pg_catalog.has_schema_privilege('ringside', 'usage with grant option')
	and pg_catalog.has_table_privilege('%[3]s', 'select with grant option')
union all
select l.what || ' on table ' || t.name, l.without, l.sql, l.tbl, t.name, coalesce((
	select pg_catalog.format('run "%%s" there as an administrator', %[4]s)
	from ringside.table_tree(l.tbl) part(rel) join pg_catalog.pg_class p on p.oid = part.rel
	where not pg_catalog.pg_has_role(p.relowner, 'usage') limit 1), ''), false
from locking l, lateral (select (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, l.tbl, 0)).identity) t(name)
where t.name is not null
union all
select 'a faster guard on table ' || t.name, 'each short write of it costs more',
	pg_catalog.format('select ringside.renew_guard(%%s::oid)', d.tgrelid), d.tgrelid, t.name, '', true
from pg_catalog.pg_trigger d,
	lateral (select (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, d.tgrelid, 0)).identity) t(name)
where d.tgname = 'ringside_guard_deferred' and d.tgparentid = 0 and t.name is not null
	and case when d.tgqual::text ^@ '{BOOLEXPR' and pg_catalog.to_regproc('ringside.renew_guard') is not null then
		ringside.at_rest() and exists (select from ringside.sharded_table s where s.tbl = d.tgrelid and s.guarded)
		and not exists (select from ringside.table_tree(d.tgrelid) p(rel) join pg_catalog.pg_class c on c.oid = p.rel
			where not pg_catalog.pg_has_role(c.relowner, 'usage')) end`,
	shard.ResolveTableSQL("k.tbl"), LockSchema, pgcatalog.UsageMarker, pgcatalog.TakeOverSQL)

// EndpointNeeds lists what a shard lacks for an SQL endpoint with these users and keyspaces, the most urgent first. It
// also has the summary of owners made anew if that is void, since ServesAllSQL is slow without it, and renews the
// triggers' generated code, which a restore outdates.
func (f *Fleet) EndpointNeeds(
	ctx context.Context, name string, users []string, keyspaces []*keyspace.Keyspace,
) (needs []EndpointNeed, err error) {
	p, err := f.pool(name)
	if err == nil {
		err = p.sessions.Refusal() // a start waits for this call, and a silent shard would take a whole timeout
	}
	if err != nil {
		return nil, err
	}
	var tables, ids, columns []string
	for _, ks := range keyspaces {
		r := ReporterOf(ks)
		names, _ := json.Marshal(r.Columns) // strings always encode
		tables, ids, columns = append(tables, ks.Table), append(ids, r.ID), append(columns, string(names))
	}
	var generates, wanted bool // the schema may be older than the sidecar
	err = p.readForTriggers(ctx, func(batch *pgx.Batch) {
		queueNeeds(batch, &needs, endpointNeedsSQL, users, tables, ids, columns)
		queueRow(batch, `select pg_catalog.to_regproc('ringside.generate') is not null, `+summaryWanted,
			&generates, &wanted)
	})
	if err != nil {
		return nil, err
	}
	if p.summary.heard(wanted); generates {
		err := p.run(ctx, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, generateSQL)
			return err
		})
		if err != nil { // it only saves time
			p.log.Debug("the triggers' generated code was not checked", "shard", p.name, "error", err)
		}
	}
	p.summarize()
	return needs, nil
}
