package pgcatalog

// userRelationsSQL are the relations that were made after initdb, without temporary and TOAST ones.
const userRelationsSQL = `select c.xmin as version, c.* from pg_class c
	where c.oid >= 16384 and c.relpersistence <> 't' and c.relnamespace <> 'pg_toast'::regnamespace and c.relkind <> 'c'`

// vouchedSQL are the comments by which users say that a policy or a function reads no rows of other shards.
const vouchedSQL = `select d.xmin, d.classoid, d.objoid from pg_description d
	where d.objoid >= 16384 and d.description ~ 'ringside: local([^a-z]|$)'`

// onlyNextval matches the stored tree of a default that is nextval (1574) of a constant, converted at most to int4
// (480), int2 (714) or numeric (1781), and to a domain. pg_get_expr would be plainer, but it locks the table.
const onlyNextval = `^(\{COERCETODOMAIN :arg )?(\{FUNCEXPR :funcid (480|714|1781) [^{]*)?` +
	`\{FUNCEXPR :funcid 1574 [^{]*\{CONST [^{]*$`

// policiesSQL lists the policies by table. It reads their stored trees, because pg_depend lacks built-in functions, and
// does not tell a subquery on the policy's own table from a column of the row. pg_get_expr locks the tables, so it is
// left out while a migration has or wants one of them.
const policiesSQL = `select p.polrelid, json_agg(json_build_object('name', p.polname,
		'version', concat(p.oid, '/', p.xmin), 'writes_only', p.polcmd not in ('r', '*'),
		'local', (p.tableoid, p.oid) in (select classoid, objoid from vouched),
		'uses', json_build_object('relations', u.relations, 'functions', u.functions),
		'conditions', case when u.relations is not null and not (u.relations || p.polrelid::int8) && array(
				select l.relation::int8 from pg_locks l join pg_database d on d.oid = l.database
				where l.mode = 'AccessExclusiveLock' and d.datname = current_database()
					and l.pid is distinct from pg_backend_pid())
			then array_remove(array[pg_get_expr(p.polqual, p.polrelid), pg_get_expr(p.polwithcheck, p.polrelid)], null)
		end) order by p.polname) as list
	from pg_policy p, lateral (
		select array_agg(distinct m[2]::int8) filter (where m[1] = 'relid'),
			array_agg(distinct m[2]::int8) filter (where m[1] <> 'relid')
		from regexp_matches(concat(p.polqual, p.polwithcheck) collate "C",
			':(relid|funcid|opfuncid|aggfnoid|winfnoid) ([1-9][0-9]*)', 'g') m
	) u (relations, functions) group by 1`

// builtInCallsSQL names the built-in functions, but for immutable ones, that the function p calls outside of its
// source: in a parsed body, in the defaults of its arguments, or as an aggregate. pg_depend lacks them.
const builtInCallsSQL = `select json_agg(distinct b.proname) from pg_proc b
	where b.oid < 16384 and b.provolatile <> 'i' and b.oid = any (array(
		select m[1]::oid from regexp_matches(concat(p.prosqlbody, p.proargdefaults) collate "C",
			':(?:funcid|aggfnoid|winfnoid) ([0-9]+)', 'g') m
		union all select unnest(array[g.aggtransfn, g.aggfinalfn, g.aggcombinefn, g.aggserialfn, g.aggdeserialfn,
			g.aggmtransfn, g.aggminvtransfn, g.aggmfinalfn])::oid from pg_aggregate g where g.aggfnoid = p.oid))`

// neverNullSQL is the condition that no row has NULL in the column a. From PostgreSQL 18 on, attnotnull is also set by
// a constraint that is NOT VALID. The subquery is not correlated, so that it runs once.
const neverNullSQL = `(a.attnotnull and (a.attrelid, a.attnum) not in (
	select k.conrelid, k.conkey[1] from pg_constraint k where k.contype = 'n' and not k.convalidated))`

// columnsSQL describes the columns of the relation r. It is correlated, because a planner that has old statistics of
// the catalogs would repeat a grouped query for each relation.
var columnsSQL = `select json_agg(json_build_object('name', a.attname, 'type', coalesce(d.base, a.atttypid)::int8,
		'modifier', coalesce(d.modifier, a.atttypmod),
		'loose', (select not l.collisdeterministic from pg_collation l where l.oid = a.attcollation and a.attcollation <> 0),
		'not_null', nullif(` + neverNullSQL + `, false), 'identity', nullif(a.attidentity::text, ''),
		'generated', nullif(a.attgenerated <> '', false),
		'random', nullif(` + RandomDefaultSQL(`coalesce(f.adbin, y.typdefaultbin)`) + `, false),
		'default', nullif(a.attgenerated = '' and coalesce(f.adbin, y.typdefaultbin) is not null, false),
		'uses_sequence', nullif(a.attidentity <> '' or coalesce(f.adbin, y.typdefaultbin)::text ~ ':funcid 1574 ', false),
		'sequence', case
			when a.attidentity <> '' then (select min(p.objid::int8) from pg_depend p
				where (p.refclassid, p.refobjid, p.refobjsubid) = ('pg_class'::regclass, r.oid, a.attnum)
					and p.classid = p.refclassid and p.deptype = 'i')
			when f.adbin::text ~ $re$` + onlyNextval + `$re$ then (select min(p.refobjid::int8) from pg_depend p
				where (p.classid, p.objid) = (f.tableoid, f.oid) and p.refclassid = 'pg_class'::regclass
					and p.refobjid <> r.oid)
		end) order by a.attnum)
	from pg_attribute a
	left join lateral (select x.typdefaultbin from pg_type x where a.atttypid >= 16384 and x.oid = a.atttypid offset 0) y on true
	left join lateral (select x.tableoid, x.oid, x.adbin from pg_attrdef x
		where a.atthasdef and (x.adrelid, x.adnum) = (a.attrelid, a.attnum) offset 0) f on true
	left join base_type d on d.oid = a.atttypid
	where r.relkind in ('r', 'p', 'v', 'm', 'f') and a.attrelid = r.oid and a.attnum > 0 and not a.attisdropped`

// These statements describe the relations and functions as the JSON of a Snapshot. They avoid the objects' locks, so no
// migration holds them up. They need pg_catalog alone in the search path.
var (
	// ShardSQL gives the stamp and the whole description.
	ShardSQL = shardSQL(true, resultsSQL)
	// ShardChangesSQL gives both as one text, with a space between, and without the fixed objects. RoutingChangesSQL
	// leaves out Results too.
	ShardChangesSQL   = joinedSQL(shardSQL(false, resultsSQL))
	RoutingChangesSQL = joinedSQL(shardSQL(false, `null::json`))

	// ClientSQL gives the description as a bytea in UTF-8, without guards, Identifiers and Results. Any role may run it.
	// ClientChangesSQL leaves out the fixed objects too.
	ClientSQL        = clientSQL(true, `null::json`)
	ClientChangesSQL = clientSQL(false, `null::json`)

	// PlainResultsSQL is ClientSQL with Results, for a database in which ringside need not be installed.
	PlainResultsSQL = clientSQL(true, resultsSQL)
)

func shardSQL(withFixed bool, results string) string {
	return `with recursive guarded as (select tbl, shard_by from ringside.sharded_table),
	parts (identifiers, results, fixed) as (select (` + identifiersSQL + `), (` + results + `), (` + fixedStampSQL + `)),
	` + scopeSQL(withFixed) + describeSQL
}

func joinedSQL(query string) string {
	return `select stamp || ' ' || described::text from (` + query + `) c (stamp, described)`
}

func clientSQL(withFixed bool, results string) string {
	return `select convert_to(described::text, 'UTF8') from (
	with recursive guarded (tbl, shard_by) as (select 0::oid, ''),
	parts (identifiers, results, fixed) as (select null::json, (` + results + `), null::text),
	` + scopeSQL(withFixed) + describeSQL + `) c (stamp, described)`
}

// The values of Function.OfValue and Function.OfRow, for the function p.
const (
	ofValueSQL = `p.pronargs > 0 and p.pronargs - p.pronargdefaults <= 1`
	ofRowSQL   = `p.pronargs - p.pronargdefaults <= 1 and (p.provariadic <> 0 or p.proargtypes[0] = any (
		'{record,\"any\",anyelement,anynonarray,anycompatible,anycompatiblenonarray}'::regtype[])
		or p.oid >= 16384 and (select y.typcategory = 'C' from pg_type y where y.oid = p.proargtypes[0]))`
)

// describeSQL continues a WITH clause that defines guarded and parts, and has scopeSQL.
var describeSQL = `relation as (` + userRelationsSQL + `
	and ((table with_fixed) or c.oid <> all (array(table own_relation)))),
routine as materialized (select p.tableoid, p.* from pg_proc p
	where p.oid >= 16384 and ((table with_fixed) or p.oid not in (select oid from own_function))),
vouched as (` + vouchedSQL + `),
policies as materialized (` + policiesSQL + `),
` + codeSQL + `,
domain (oid, base, modifier) as (
	select t.oid, t.typbasetype, t.typtypmod from pg_type t where t.typtype = 'd'
	union all
	select d.oid, t.typbasetype, greatest(d.modifier, t.typtypmod)
	from domain d join pg_type t on t.oid = d.base and t.typtype = 'd'
),
base_type as materialized (
	select d.* from domain d join pg_type t on t.oid = d.base and t.typtype <> 'd'
),
uses as materialized (
	select o.of_relation, o.owner, json_build_object(
		'relations', json_agg(distinct d.refobjid::int8) filter (where d.refclassid = 'pg_class'::regclass),
		'functions', json_agg(distinct coalesce(x.oprcode::oid, d.refobjid)::int8)
			filter (where d.refclassid in ('pg_proc'::regclass, x.tableoid))) as used
	from (
		select true, w.ev_class, w.tableoid, w.oid from pg_rewrite w
			where w.oid >= 16384 and (w.ev_class in (select oid from relation)) is true
		union all select true, p.polrelid, p.tableoid, p.oid from pg_policy p
		union all select false, p.oid, p.tableoid, p.oid from routine p
	) o (of_relation, owner, classid, objid)
	cross join lateral (select * from pg_depend e where (e.classid, e.objid) = (o.classid, o.objid) offset 0) d
	left join pg_operator x on (x.tableoid, x.oid) = (d.refclassid, d.refobjid) group by 1, 2
)
select (` + WholeStampSQL + `), json_build_object('relations', (select json_agg(described) from (
	select json_strip_nulls(json_build_object('oid', r.oid::int8, 'schema', n.nspname, 'name', r.relname,
		'kind', r.relkind, 'columns', (` + columnsSQL + `), 'uses', u.used, 'guarded_by', g.shard_by,
		'primary_key', (select json_agg(a.attname) from pg_constraint k
			join pg_attribute a on a.attrelid = k.conrelid and a.attnum = any (k.conkey)
			where r.relkind in ('r', 'p') and k.conrelid = r.oid and k.contype = 'p' and not k.condeferrable),
		'row_security', nullif(r.relrowsecurity, false), 'policies', y.list,
		'runs_as', case when r.relkind = 'v' and not exists (select from pg_options_to_table(r.reloptions) o
			where case when o.option_name = 'security_invoker' then o.option_value::bool end)
			then pg_get_userbyid(r.relowner) end,
		'security_barrier', (select o.option_value::bool from pg_options_to_table(r.reloptions) o
			where o.option_name = 'security_barrier'),
		'checked', (select true from pg_options_to_table(r.reloptions) o where o.option_name = 'check_option'),
		'parents', (select json_agg(h.inhparent::int8) from pg_inherits h where h.inhrelid = r.oid),
		'code', e.list, 'actions', o.list, 'refers', b.list,
		'reacts', nullif(r.relhastriggers and exists (select from pg_trigger t join pg_proc p on p.oid = t.tgfoid
				join pg_namespace s on s.oid = p.pronamespace
				where t.tgrelid = r.oid and not t.tgisinternal and t.tgenabled <> 'D' and s.nspname <> 'ringside')
			or r.relhasrules and exists (select from pg_rewrite w where w.ev_class = r.oid and w.ev_type <> '1'), false),
		'table', x.indrelid::int8, 'unique', x.indisunique or x.indisexclusion,
		` + uniqueSQL + `))
	from relation r join pg_namespace n on n.oid = r.relnamespace
	left join uses u on u.of_relation and u.owner = r.oid
	left join policies y on y.polrelid = r.oid and r.relrowsecurity
	left join code e on e.rel = r.oid
	left join actions o on o.rel = r.oid
	left join refers b on b.rel = r.oid
	left join pg_index x on x.indexrelid = r.oid
	left join lateral (` + involvedSQL + `) i on true
	left join guarded g on g.tbl::oid = r.oid
	union all
	select json_build_object('oid', c.oid::int8, 'schema', n.nspname, 'name', c.relname, 'kind', c.relkind)
	from pg_class c join pg_namespace n on n.oid = c.relnamespace
	where (table with_fixed) and c.oid < 16384 and n.nspname in ('pg_catalog', 'information_schema')
) relations (described)), 'functions', (select json_agg(described) from (
	select json_build_object('oid', p.oid::int8, 'schema', n.nspname, 'name', p.proname, 'uses', u.used,
		'immutable', p.provolatile = 'i', 'kind', p.prokind, 'volatility', p.provolatile, 'returns_set', p.proretset,
		'extreme', exists (select from pg_aggregate g where g.aggfnoid = p.oid and g.aggsortop <> 0),
		'runs_as', case when p.prosecdef then pg_get_userbyid(p.proowner) end, 'operators', x.names,
		'local', (p.tableoid, p.oid) in (select classoid, objoid from vouched),
		'language', l.lanname, 'converts', p.oid in (select function from converter),
		'on_ddl', p.prorettype = 'pg_catalog.event_trigger'::regtype,
		'may_query', ` + mayQuerySQL + `,
		'trusted', ` + trustedSQL + `, 'of_value', ` + ofValueSQL + `, 'of_row', ` + ofRowSQL + `,
		'aliases', (` + aliasesSQL + `),
		'arguments', case when (l.lanname in ('sql', 'plpgsql') or ` + takesDomainSQL + `) and n.nspname <> 'ringside'
			then (` + argumentsSQL + `) end,
		'path', (select substr(c, 13) from unnest(p.proconfig) c where c ^@ 'search_path='),
		'calls', case when p.prokind = 'a' or concat(p.prosqlbody, p.proargdefaults) collate "C" ~ '(funcid|fnoid) '
			then (` + builtInCallsSQL + `) end,
		'source', case when l.lanname not in ('c', 'internal') and n.nspname <> 'ringside' then p.prosrc end)
	from routine p join pg_namespace n on n.oid = p.pronamespace join pg_language l on l.oid = p.prolang
	left join uses u on not u.of_relation and u.owner = p.oid
	left join (select oprcode::oid, json_agg(oprname) from pg_operator where oid >= 16384 group by 1) x (code, names)
		on x.code = p.oid
	where n.nspname !~ '^pg_temp_'
	union all
	select json_build_object('oid', min(p.oid::int8), 'schema', n.nspname, 'name', p.proname,
		'kind', min(p.prokind::text), 'volatility', max(p.provolatile::text), 'returns_set', bool_or(p.proretset),
		'of_value', bool_or(` + ofValueSQL + `), 'of_row', bool_or(` + ofRowSQL + `))
	from pg_proc p join pg_namespace n on n.oid = p.pronamespace
	where (table with_fixed) and p.oid < 16384 group by n.nspname, p.proname
) functions (described)), 'setters', (` + expressionsSQL + `),
	'identifiers', parts.identifiers, 'results', parts.results, 'fixed', parts.fixed) from parts`
