package origin

import (
	"context"

	"ringside/internal/pgcatalog"
)

// trustedSQL is the condition that the function p is built in, or is an immutable one of an extension. What a user's
// function declares proves nothing: IMMUTABLE is often claimed for the sake of an index.
const trustedSQL = `(p.oid < 16384 or p.provolatile = 'i' and exists (select from pg_depend e
	where (e.classid, e.objid) = (p.tableoid, p.oid) and e.deptype = 'e'))`

// viewFactsSQL gives the cacheable.View of the relation r. It reads the stored tree, because pg_depend lacks what is
// built in. Only a cast through text has resultcollid right behind resulttype, and coerceformat behind that.
const viewFactsSQL = `select json_build_object(
	'relations', (select json_agg(distinct m[1]::int8) from regexp_matches(w.tree, ':relid ([1-9][0-9]*)', 'g') m),
	'functions', (select json_agg(distinct p.proname)
		from regexp_matches(w.tree, ':(funcid|opfuncid|aggfnoid|winfnoid) ([1-9][0-9]*)', 'g') m
		join pg_proc p on p.oid = m[2]::oid where m[1] <> 'opfuncid' or p.oid >= 16384),
	'unfit', w.tree ~ '\{(ROWMARKCLAUSE|TABLESAMPLECLAUSE|SQLVALUEFUNCTION|COERCETODOMAIN|XMLEXPR|TABLEFUNC|JSON)'
		or w.tree ~ ':varattno -' or exists (
			select from regexp_matches(w.tree, ':resulttype ([0-9]+) :resultcollid [0-9]+ :coerceformat', 'g') m
			join pg_type y on y.oid = m[1]::oid where y.typcategory in ('D', 'R', 'A', 'C') or y.typname ^@ 'reg'),
	'zoneTime', w.tree ~ 'type 1266 ')
from (select x.ev_action::text collate "C" from pg_rewrite x where x.ev_class = r.oid and x.ev_type = '1') w(tree)`

// resultCatalogSQL describes the database as the JSON of a cacheable.Catalog. It takes no lock on a table.
//
// A hook is a user's code that a statement can call without naming it: a cast, or a comparison as in IN, DISTINCT and
// ORDER BY. It spoils the users' types that it takes, and all that contain them.
const resultCatalogSQL = `with recursive relation as (
	select c.* from pg_class c where c.oid >= 16384 and c.relpersistence <> 't' and c.relkind in ('r', 'p', 'v', 'm', 'f', 'S')
), own_operator as materialized (
	select o.oprname, o.oprleft, o.oprright, o.oprname in ('=', '<>', '<', '<=', '>', '>=') as compares
	from pg_operator o join pg_proc p on p.oid = o.oprcode where o.oid >= 16384 and not ` + trustedSQL + `
), hook (name, a, b) as materialized (
	select o.oprname::text, o.oprleft, o.oprright from own_operator o where o.compares
	union all
	select format_type(c.castsource, null) || ' to ' || format_type(c.casttarget, null), c.castsource, c.casttarget
	from pg_cast c left join pg_proc p on p.oid = c.castfunc join pg_type y on y.oid = c.casttarget
	where c.oid >= 16384 and case when p.oid is null then c.castmethod = 'i' and y.typcategory in ('D', 'R', 'A', 'C')
		else not ` + trustedSQL + ` end
), hooked (oid) as (
	select x from hook h, unnest(array[h.a, h.b]) x where x >= 16384
	union
	select y.oid from hooked h join pg_type y on y.oid >= 16384 and (h.oid in (y.typelem, y.typbasetype)
		or exists (select from pg_attribute a where a.attrelid = y.typrelid and a.atttypid = h.oid))
)
select (` + pgcatalog.StampSQL + `), json_build_object(
	'relations', (select json_agg(json_build_object('oid', r.oid::int8, 'schema', n.nspname, 'name', r.relname,
		'kind', r.relkind, 'partition', r.relispartition, 'unlogged', r.relpersistence = 'u',
		'rowSecurity', r.relrowsecurity, 'token', ringside.token_of(r.oid),
		'parents', (select json_agg(h.inhparent::int8) from pg_inherits h where h.inhrelid = r.oid),
		'subscribed', exists (select from pg_subscription_rel s where s.srrelid = r.oid),
		'hooked', r.reltype in (select oid from hooked),
		'columns', (select json_object_agg(a.attname, case
				when array[y.oid, y.typbasetype, y.typelem] && '{1266}' then 'timetz'
				when y.typcategory = 'D' then 'time' else '' end)
			from pg_attribute a join pg_type y on y.oid = a.atttypid where a.attrelid = r.oid and a.attnum > 0),
		'view', case when r.relkind = 'v' then (` + viewFactsSQL + `) end))
		from relation r join pg_namespace n on n.oid = r.relnamespace),
	'functions', (select json_agg(f.described) from (
		select json_build_object('name', p.proname,
			'volatility', max(case when ` + trustedSQL + ` then p.provolatile::text else 'v' end),
			'ofValue', bool_or(p.pronargs > 0 and p.pronargs - p.pronargdefaults <= 1),
			'ofRow', bool_or(p.pronargs - p.pronargdefaults <= 1 and (y.typcategory = 'C' or y.typname in (
				'record', 'any', 'anyelement', 'anynonarray', 'anycompatible', 'anycompatiblenonarray') or p.provariadic <> 0)))
		from pg_proc p left join pg_type y on y.oid = p.proargtypes[0] and p.pronargs > 0
		where not pg_is_other_temp_schema(p.pronamespace)
		group by p.proname) f(described)),
	'operators', (select json_agg(distinct o.oprname) from own_operator o where not o.compares),
	'types', (select json_object_agg(t.name, t.plain) from (
		select y.typname, bool_and(coalesce(e.typtype, y.typtype) in ('e', 'b') and y.oid not in (select oid from hooked))
		from pg_type y left join pg_type e on e.oid = y.typelem and y.typlen = -1
		where y.oid >= 16384 and not pg_is_other_temp_schema(y.typnamespace) group by 1) t(name, plain)),
	'defaults', (select string_agg(s.xmin::text, ' ' order by s.xmin::text) from (` + pgcatalog.RoleDefaultsSQL + `) s),
	'hooks', (select min(h.name) from hook h where h.a < 16384 and h.b < 16384))`

// ResultCatalog describes a shard's database as the JSON of a cacheable.Catalog. The stamp is as for SystemCatalog.
func (f *Fleet) ResultCatalog(ctx context.Context, name string) (stamp string, catalog []byte, err error) {
	err = readStamped(ctx, f, name, resultCatalogSQL, &stamp, &catalog)
	return stamp, catalog, err
}
