package shard

// RelationsSQL returns a query that describes each of the tables $1. It reads catalogs only and calls nothing that
// locks a table, so it waits for no migration. Its subqueries are correlated so that they use the catalogs' indexes.
//
// The fingerprint leaves out what changes no cached row: indexes, constraints, defaults and ringside's own triggers. A
// partition counts as gone from the first step of DETACH CONCURRENTLY on, as it does for queries.
func RelationsSQL() string { return relationsSQL }

var relationsSQL = `
select wanted.name, c.oid, n.nspname::text, c.relname::text, c.relkind::text, d.*
from pg_catalog.unnest($1::text[]) as wanted(name)
join pg_catalog.pg_class c on c.oid = ` + ResolveTableSQL("wanted.name") + `::oid
join pg_catalog.pg_namespace n on n.oid = c.relnamespace, lateral (
with recursive tree (oid) as (
	select c.oid
	union
	select x from tree t, unnest(array(select i.inhrelid from pg_catalog.pg_inherits i
		where i.inhparent = t.oid and not i.inhdetachpending)) x
), ancestor (oid) as (
	select c.oid
	union
	select x from ancestor t, unnest(array(select i.inhparent from pg_catalog.pg_inherits i where i.inhrelid = t.oid)) x
	where c.relispartition
), member as materialized (
	select l.oid, l.relfilenode, l.relreplident, l.relpersistence = 'p' and l.relkind in ('r', 'p') as logged,
		l.relkind <> 'p' or not exists (select from pg_catalog.pg_inherits i where i.inhparent = l.oid) as leaf,
		array(select a.attname::text from pg_catalog.pg_attribute a
			where a.attrelid = l.oid and a.attnum > 0 and not a.attisdropped and (l.relreplident = 'f' or exists (
				select from pg_catalog.pg_index x where x.indrelid = l.oid and x.indisvalid and x.indimmediate
				and a.attnum = any ((x.indkey::int2[])[0:x.indnkeyatts - 1])
				and case l.relreplident when 'd' then x.indisprimary when 'i' then x.indisreplident else false end))
			order by a.attnum) as identity,
		array(select (g.tgname, g.tgfoid, g.tgtype, g.tgenabled, g.tgargs)::text from pg_catalog.pg_trigger g
			where g.tgrelid = l.oid and not g.tgisinternal and (select p.pronamespace from pg_catalog.pg_proc p
				where p.oid = g.tgfoid) is distinct from pg_catalog.to_regnamespace('ringside')::oid
			order by g.tgname) as triggers
	from pg_catalog.pg_class l where l.oid = any (array(select t.oid from tree t))
), named as (
	select x.name collate "C" as name, count(*) = (select count(*) from member m where m.leaf) as everywhere
	from member m, unnest(m.identity) as x(name) where m.leaf group by 1
), col as materialized (
	select a.attnum, a.attname, a.atttypid, a.atttypmod, a.attcollation, a.attgenerated
	from pg_catalog.pg_attribute a where a.attrelid = c.oid and a.attnum > 0
), used (oid) as (
	select a.atttypid from col a
	union
	select x from used u, unnest((
		select array[y.typelem, y.typbasetype]
			|| array(select a.atttypid from pg_catalog.pg_attribute a where a.attrelid = y.typrelid and a.attnum > 0)
			|| array(select r.rngsubtype from pg_catalog.pg_range r
				where y.typtype in ('r', 'm') and y.oid in (r.rngtypid, r.rngmultitypid))
		from pg_catalog.pg_type y where y.oid = u.oid)) x
)
select c.relkind <> 'p' and (select count(*) from tree) > 1 as heirs,
	case when (select bool_and(m.logged) from member m where m.leaf) then 'p' else 'u' end as persistence,
	(select bool_or(m.relreplident = 'f') from member m where m.leaf) as whole,
	(select bool_or(m.identity = '{}') from member m where m.leaf) as keyless,
	array(select x.name from named x where x.everywhere order by 1) as named,
	array(select a.attname::text from col a where a.attgenerated = 's' order by a.attnum) as stored,
	array(select a.attname::text from col a where a.attgenerated = 'v' order by a.attnum) as virtual,
	array(select t.oid from ancestor t where t.oid <> c.oid order by 1) as ancestors,
	pg_catalog.encode(pg_catalog.sha256(pg_catalog.convert_to((
		array(select (m.oid, m.relfilenode, m.relreplident, m.identity, m.triggers)::text from member m order by m.oid),
		array(select a::text from col a order by a.attnum),
		array(select (f.adnum, f.oid)::text from pg_catalog.pg_attrdef f
			where f.adrelid = c.oid and f.adnum = any (array(select a.attnum from col a where a.attgenerated = 'v'))
			order by f.adnum),
		array(select (select (y.oid, y.typbasetype, y.typtypmod,
				array(select (e.oid, e.enumlabel)::text from pg_catalog.pg_enum e where e.enumtypid = y.oid order by e.oid),
				array(select (a.attname, a.atttypid, a.atttypmod)::text from pg_catalog.pg_attribute a
					where a.attrelid = y.typrelid and a.attnum > 0 order by a.attnum))::text
			from pg_catalog.pg_type y where y.oid = u.oid) from used u order by u.oid),
		c.relrowsecurity, c.relforcerowsecurity,
		array(select (p.polcmd, p.polpermissive, p.polroles, p.polqual::text)::text from pg_catalog.pg_policy p
			where p.polrelid = c.oid order by p.oid),
		array(select w.ev_action::text from pg_catalog.pg_rewrite w where w.ev_class = c.oid and w.ev_type = '1')
	)::text, pg_catalog.getdatabaseencoding())), 'hex') as fingerprint
) d`
