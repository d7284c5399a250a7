package pgcatalog

import "ringside/shard"

// applicationSQL is the condition that the pg_class row c, in the pg_namespace n, is one of Definitions.Tables.
const applicationSQL = `c.oid >= 16384 and c.relkind in ('r', 'p', 'f', 'v', 'm') and c.relpersistence <> 't'
	and not (n.nspname = 'ringside' and c.relname = any (` + shard.OwnRelationsSQL + `))`

// DefinitionsSQL describes the tables in one row with one bytea, for Decode. Any role may run it, also in an open
// transaction, whose own DDL it sees. It calls nothing that locks a table, and needs no schema ringside. The search
// path must be "pg_catalog, pg_temp", which also makes all shards name a type alike. With jit off it is much quicker.
//
// Its subqueries are correlated, so that they use the catalogs' indexes whatever the statistics say.
const DefinitionsSQL = `with recursive oid_type (oid) as (
	select 'oid'::regtype::oid
	union select y.oid from oid_type o join pg_type y on o.oid in (y.typbasetype, y.typelem)
)
select convert_to(json_build_object('encoding', getdatabaseencoding(),
	'largeObjects', exists (select from pg_largeobject_metadata l where not exists (select from pg_description d
		where (d.objoid, d.classoid, d.description) = (l.oid, 'pg_largeobject'::regclass, 'ringside.forwarding'))),
	'tables', (select json_agg(t order by t.schema, t.name) from (
	select c.oid::int8, c.relfilenode::int8 as file, n.nspname as schema, c.relname as name,
		quote_ident(n.nspname) as quotedSchema, format('%I.%I', n.nspname, c.relname) as quoted, c.relkind as kind,
		c.relpersistence = 'u' as unlogged, c.relispartition as partition, c.reltuples as estimate,
		c.relforcerowsecurity as forcedPolicy,
		(select true from pg_depend d where (d.classid, d.objid, d.deptype) = (c.tableoid, c.oid, 'e') limit 1)
			as extension,
		array(select h.inhparent::int8 from pg_inherits h where h.inhrelid = c.oid order by h.inhseqno) as parentOIDs,
		(select g.tgparentid = 0 from pg_trigger g
			where g.tgrelid = c.oid and g.tgname = 'ringside_guard' and ` + shard.GuardTriggerSQL + `) as hasGuard,
		(select bool_and(g.tgenabled = 'D') from pg_trigger g
			where g.tgrelid = c.oid and g.tgname in ('ringside_guard', 'ringside_guard_unique')) as guardDisabled,
		(select true from pg_trigger g where g.tgrelid = c.oid and g.tgname = 'ringside_reference') as hasReferenceGuard,
		array(select a.attname from pg_index x join pg_attribute a on (a.attrelid, a.attnum) = (c.oid, x.indkey[0])
			where x.indrelid = c.oid and x.indisvalid) as leading,
		(` + tableColumnsSQL + `) as columns, (` + uniqueKeysSQL + `) as keys, (` + foreignKeysSQL + `) as foreignKeys,
		(` + columnSequencesSQL + `) as sequences, (` + tableTriggersSQL + `) as triggers
	from pg_class c join pg_namespace n on n.oid = c.relnamespace where ` + applicationSQL + `) t))::text, 'UTF8')`

// RunsCodeSQL tells whether any of those tables has Code or an identity column, at a fraction of a Snapshot's cost.
const RunsCodeSQL = `with recursive vouched as (` + vouchedSQL + `), ` + codeSQL + `
select exists (select from pg_class c join pg_namespace n on n.oid = c.relnamespace where ` + applicationSQL + `
	and (c.oid in (select rel from code) or c.oid in (select attrelid from pg_attribute where attidentity <> '')))`

// The following describe the pg_class row c.
const (
	tableColumnsSQL = `select json_agg(json_build_object('name', a.attname, 'quoted', quote_ident(a.attname),
		'number', a.attnum, 'version', a.xmin,
		'type', format_type(a.atttypid, a.atttypmod), 'notNull', ` + neverNullSQL + `, 'generated', a.attgenerated,
		'base', case when a.atttypid < 10000 then a.atttypid else (with recursive base (oid, depth) as (
				select a.atttypid, 0
				union all select (select y.typbasetype from pg_type y where y.oid = b.oid), b.depth + 1
				from base b where b.oid <> 0)
			select b.oid from base b where b.oid <> 0 order by b.depth desc limit 1) end::int8,
		'holdsOIDs', a.atttypid = any (array(table oid_type)), 'collation', nullif(a.attcollation, 0)::regcollation,
		'loose', (select not l.collisdeterministic from pg_collation l where l.oid = a.attcollation)) order by a.attnum)
	from pg_attribute a where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped`

	uniqueKeysSQL = `select json_agg(json_build_object('name', i.relname, 'quoted', quote_ident(i.relname),
		'columns', array(select coalesce(
				(select a.attname from pg_attribute a where (a.attrelid, a.attnum) = (c.oid, u.num)), '')
			from unnest((x.indkey::int2[])[:x.indnkeyatts - 1]) with ordinality u (num, place) order by u.place),
		'distinguishes', (` + distinguishesSQL + `),
		'primary', x.indisprimary, 'exclusion', x.indisexclusion, 'deferrable', not x.indimmediate,
		'whole', x.indisunique and x.indisvalid and x.indimmediate and x.indpred is null and x.indexprs is null,
		'inherited', i.relispartition) order by i.relname)
	from pg_index x, lateral (select relname, relispartition from pg_class where oid = x.indexrelid offset 0) i
	where x.indrelid = c.oid and (x.indisunique or x.indisexclusion)`

	// PostgreSQL 14 lacks the column confdelsetcols, hence to_jsonb.
	foreignKeysSQL = `select json_agg(json_build_object('name', k.conname, 'quoted', quote_ident(k.conname),
		'toOID', k.confrelid::int8, 'onUpdate', k.confupdtype, 'onDelete', k.confdeltype, 'match', k.confmatchtype,
		'deferrable', k.condeferrable, 'deferred', k.condeferred, 'valid', k.convalidated,
		'local', exists (select from (` + vouchedSQL + `) v where (v.objoid, v.classoid) = (k.oid, k.tableoid)),
		'columns', p.columns, 'referred', p.referred,
		'cleared', case when k.confdeltype in ('n', 'd') then array(select a.attname from pg_attribute a
			where a.attrelid = c.oid and to_jsonb(k) -> 'confdelsetcols' @> to_jsonb(a.attnum) order by 1) end)
		order by k.conname)
	from pg_constraint k, lateral (select
		array_agg((select a.attname from pg_attribute a where (a.attrelid, a.attnum) = (c.oid, u.own)) order by u.place),
		array_agg((select a.attname from pg_attribute a where (a.attrelid, a.attnum) = (k.confrelid, u.other))
			order by u.place)
		from unnest(k.conkey, k.confkey) with ordinality u (own, other, place)) p (columns, referred)
	where k.conrelid = c.oid and k.contype = 'f' and k.conparentid = 0`

	columnSequencesSQL = `select json_agg((select json_build_object('oid', q.seqrelid::int8,
			'quoted', (pg_identify_object(c.tableoid, q.seqrelid, 0)).identity, 'direct', u.direct,
			'column', (select a.attname from pg_attribute a where (a.attrelid, a.attnum) = (c.oid, u.attnum)),
			'start', q.seqstart, 'increment', q.seqincrement, 'max', q.seqmax, 'cycle', q.seqcycle)
		from pg_sequence q where q.seqrelid = u.seq) order by u.attnum, u.seq)
	from (select attnum, seq, bool_or(direct) as direct from (
		select f.adnum, s.oid, f.adbin::text ~ $re$` + onlyNextval + `$re$ from pg_attrdef f,
			unnest(array(select d.refobjid from pg_depend d
				where (d.classid, d.objid, d.refclassid) = (f.tableoid, f.oid, c.tableoid))) s (oid)
		where f.adrelid = c.oid
		union all select d.refobjsubid, d.objid, d.deptype = 'i' from pg_depend d
		where (d.refclassid, d.refobjid) = (c.tableoid, c.oid) and (d.classid = c.tableoid) is true and d.refobjsubid > 0
	) named (attnum, seq, direct)
	where (select true from pg_sequence q where q.seqrelid = named.seq) group by 1, 2) u`

	tableTriggersSQL = `select json_agg(json_build_object('name', g.name, 'quoted', quote_ident(g.name), 'rule', g.rule,
		'enabled', g.enabled, 'beforeInsert', g.early) order by g.name)
	from (select tgname, false, tgenabled, tgtype & 6 = 6 from pg_trigger
			where tgrelid = c.oid and not tgisinternal and not ` + shard.OwnTriggerSQL + `
		union all select rulename, true, ev_enabled, ev_type = '3' from pg_rewrite
			where ev_class = c.oid and ev_type <> '1'
	) g (name, rule, enabled, early)`
)
