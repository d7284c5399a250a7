package pgcatalog

// trustedSQL is the condition that the function p is built in, or is an immutable one of an extension. What a user's
// function declares proves nothing: IMMUTABLE is often claimed for the sake of an index.
const trustedSQL = `(p.oid < 16384 or p.provolatile = 'i' and exists (select from pg_depend e
	where (e.classid, e.objid) = (p.tableoid, p.oid) and e.deptype = 'e'))`

// viewFactsSQL gives the View of the relation r. It reads the stored tree, because pg_depend lacks what is
// built in. Only a cast through text has resultcollid right behind resulttype, and coerceformat behind that.
const viewFactsSQL = `select json_build_object(
	'relations', (select json_agg(distinct m[1]::int8) from regexp_matches(w.tree, ':relid ([1-9][0-9]*)', 'g') m),
	'functions', (select json_agg(distinct p.proname)
		from regexp_matches(w.tree, ':(funcid|opfuncid|aggfnoid|winfnoid) ([1-9][0-9]*)', 'g') m
		join pg_proc p on p.oid = m[2]::oid where m[1] <> 'opfuncid' or p.oid >= 16384),
	'unfit', w.tree ~ '\{(ROWMARKCLAUSE|TABLESAMPLECLAUSE|SQLVALUEFUNCTION|COERCETODOMAIN|XMLEXPR|TABLEFUNC|JSON)'
		or w.tree ~ ':varattno -|type (2205|2206|2210|2211|4096|4097) ' or exists (
			select from regexp_matches(w.tree, ':resulttype ([0-9]+) :resultcollid [0-9]+ :coerceformat', 'g') m
			join pg_type y on y.oid = m[1]::oid where y.typcategory in ('D', 'R', 'A', 'C') or y.typname ^@ 'reg'),
	'zoneTime', w.tree ~ 'type 1266 ')
from (select x.ev_action::text collate "C" from pg_rewrite x where x.ev_class = r.oid and x.ev_type = '1') w(tree)`

// sharedVersionSQL gives ResultFacts.Version. It leaves out what only the readers of one relation depend on. A relation
// counts here if it may hide another object of its name, and its columns if another object uses its row type.
var sharedVersionSQL = `select count(*) || '/' || coalesce(sum(hashtextextended(version, 0)), 0) from (
	select concat(r.oid, r.relname, r.relnamespace) from readable r
	where (select true from pg_class c where c.relname = r.relname and c.oid <> r.oid and c.relpersistence <> 't' limit 1)
		or (select true from pg_type y where y.typname = r.relname and y.typrelid = 0 limit 1)
	union all select a.xmin::text from pg_attribute a where a.attrelid = any (array(
		select y.typrelid from pg_type y where y.oid >= 16384 and y.typrelid <> 0 and (select true from pg_depend d
			where d.refclassid = y.tableoid and d.refobjid in (y.oid, y.typarray) and d.deptype = 'n' limit 1)))
	union all select h.xmin::text from readable r join pg_inherits h on h.inhrelid = r.oid
	union all select p.xmin::text from schema s join pg_proc p on p.pronamespace = s.oid and p.oid >= 16384
		where not ` + generatedSQL + `
	union all select v.xmin::text from (` + sharedObjectsSQL + `) v
	union all select v.xmin::text from (` + resultCatalogVersionsSQL() + `) v
) versions (version)`

// relationVersionSQL gives ResultRelation.Version of the relation r, whose triggers are t. Row versions, unlike
// contents, also show a change that was undone between two readings.
const relationVersionSQL = `hashtextextended(concat_ws(' ', r.oid, r.version, t.lineage,
	array(select a.xmin from pg_attribute a where a.attrelid = r.oid and a.attnum > 0 order by a.attnum),
	(select w.xmin from pg_rewrite w where r.relkind = 'v' and w.ev_class = r.oid and w.ev_type = '1'),
	(select k.oid from pg_constraint k where k.conrelid = r.oid and k.contype = 'p')), 0)`

// resultsSQL gives the JSON of ResultFacts. It needs the relations of describeSQL.
//
// A hook is a user's code that a statement can call without naming it: a cast, or a comparison as in IN, DISTINCT and
// ORDER BY. It spoils the users' types that it takes, and all that contain them.
var resultsSQL = `with recursive ` + lastingSchemasSQL + `, readable as (
	select r.*, r.version as xmin from relation r
	where r.relkind in ('r', 'p', 'v', 'm', 'f', 'S') and r.oid not in (table own_relation)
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
), naming (oid) as (
	select unnest(array[y.oid, y.typarray]) from pg_type y
	where y.typname in ('regclass', 'regtype', 'regrole', 'regdatabase') and y.typnamespace = 'pg_catalog'::regnamespace
	union
	select y.oid from naming h, lateral (
		select x.oid from pg_type x where x.oid >= 16384 and h.oid in (x.typelem, x.typbasetype)
		union all select a.reltype from naming_column a where a.atttypid = h.oid and a.reltype <> 0) y
), naming_column as materialized (
	select (select c.reltype from pg_class c where c.oid = a.attrelid), a.atttypid from pg_attribute a
	where a.attrelid >= 16384 and a.atttypid >= 'regclass'::regtype
), extension_code as materialized (
	select x.extname, p.prosrc, p.probin is not null as compiled,
		p.provolatile = 'i' or p.prorettype = 'index_am_handler'::regtype as reachable
	from pg_extension x join pg_depend e on (e.refclassid, e.refobjid, e.deptype) = (x.tableoid, x.oid, 'e')
	join pg_proc p on (p.tableoid, p.oid) = (e.classid, e.objid)
)
select json_build_object('version', (` + sharedVersionSQL + `),
	'relations', (select json_object_agg(r.oid, json_build_object('version', ` + relationVersionSQL + `,
		'checksum', ` + relationChecksumSQL + `,
		'partition', r.relispartition, 'unlogged', r.relpersistence = 'u', 'token', t.token,
		'ownVersion', hashtextextended(t.version, 0),
		'keyed', split_part(t.arguments, ' ', 4), 'keyedOnly', t.arguments <> '' and split_part(t.arguments, ' ', 3) = '',
		'subscribed', exists (select from pg_subscription_rel s where s.srrelid = r.oid),
		'hooked', r.reltype in (select oid from hooked),
		'namesRelations', r.reltype in (select oid from naming),
		'times', (select json_object_agg(a.attname, array[y.oid, y.typbasetype, y.typelem] && '{1266}')
			from pg_attribute a, lateral (select * from pg_type x where x.oid = a.atttypid offset 0) y
			where a.attrelid = r.oid and a.attnum > 0 and (y.typcategory = 'D' or y.typelem = 1266)),
		'view', case when r.relkind = 'v' then (` + viewFactsSQL + `) end))
		from readable r left join lateral (` + TokenTriggersSQL + `) t on true),
	'functionChecksums', (select json_object_agg(s.name, s.checksum) from (
		select f.proname, sum(f.checksum) from (` + functionChecksumsSQL + `) f group by 1) s(name, checksum)),
	'operatorChecksum', (select sum(o.checksum) from (` + operatorChecksumsSQL + `) o),
	'operators', (select json_agg(distinct o.oprname) from own_operator o where not o.compares),
	'types', (select json_object_agg(t.name, t.plain) from (
		select y.typname, bool_and(coalesce(e.typtype, y.typtype) in ('e', 'b') and y.oid not in (select oid from hooked))
		from pg_type y left join pg_type e on e.oid = y.typelem and y.typlen = -1
		where y.oid >= 16384 and not pg_is_other_temp_schema(y.typnamespace) group by 1) t(name, plain)),
	'defaults', (select string_agg(s.xmin::text, ' ' order by s.xmin::text) from (` + RoleDefaultsSQL + `) s),
	'utf8', getdatabaseencoding() = 'UTF8',
	'looseEquality', exists (select from pg_cast c where c.oid >= 16384 and c.castsource < 16384 and c.casttarget < 16384)
		or exists (select from pg_operator o where o.oid >= 16384 and o.oprname = '=' and not exists (
			select from pg_type y where y.oid in (o.oprleft, o.oprright) and y.oid >= 16384 and y.typtype <> 'd')),
	'settingPrefixes', (select json_agg(distinct lower(s.prefix)) from (
		select 'ringside' union all select x.extname::text from pg_extension x
		union all select split_part(s.name, '.', 1) from pg_settings s where strpos(s.name, '.') > 0
		union all select coalesce(m[1], '*') from extension_code c,
			regexp_matches(c.prosrc, 'current_setting[[:space:]]*[(][[:space:]]*(?:''([[:alnum:]_]+)[.''])?', 'gi') m
		where not c.compiled and (m[1] is not null or c.reachable)) s(prefix)),
	'compiledExtensions', (select json_agg(distinct c.extname) from extension_code c where c.compiled and c.reachable),
	'hooks', (select min(h.name) from hook h where h.a < 16384 and h.b < 16384))`

// ProfileSQL describes a client's session. The digest has what no catalog of the database tells: the settings
// that shape an answer, wherever they come from, and the memberships of the roles whose rights a query uses. Not
// every version has each setting: 19 lacks escape_string_warning.
const ProfileSQL = `with recursive used (oid) as (
	select r.oid from pg_catalog.pg_roles r where r.rolname in (current_user, session_user)
	union select c.relowner from pg_catalog.pg_class c where c.oid >= 16384 and c.relkind = 'v' and c.relpersistence <> 't'
	union select m.roleid from used u join pg_catalog.pg_auth_members m on m.member = u.oid
)
select pg_catalog.convert_to(pg_catalog.json_build_object('path', pg_catalog.current_schemas(false),
	'isolation', pg_catalog.current_setting('default_transaction_isolation'),
	'zone', pg_catalog.current_setting('TimeZone'),
	'timeouts', array[pg_catalog.current_setting('statement_timeout'), pg_catalog.current_setting('lock_timeout')],
	'digest', pg_catalog.concat(current_user, array(select pg_catalog.current_setting(name, true) from pg_catalog.unnest(
		` + profileNamesSQL + `) name),
		pg_catalog.current_setting('restrict_nonsystem_relation_kind', true),
		array(select (r.oid, r.rolname, r.rolsuper, r.rolinherit) from pg_catalog.pg_roles r
			where r.oid in (select oid from used) order by r.oid),
		array(select m.xmin from pg_catalog.pg_auth_members m where m.member in (select oid from used)
			order by m.roleid, m.member, m.grantor),
		(select d.datdba from pg_catalog.pg_database d where d.datname = pg_catalog.current_database()))
)::pg_catalog.text, 'UTF8') where ` + mayChecksumSQL
