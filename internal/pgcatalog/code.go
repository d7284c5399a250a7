package pgcatalog

// UsersTextCastSQL continues a query that has a type's OID as t.oid. It says whether a cast from text to that type runs
// a function that a user has written, and not the type's input function. Languages up to OID 13 are internal and C.
const UsersTextCastSQL = `exists (select from pg_catalog.pg_cast c join pg_catalog.pg_proc p on p.oid = c.castfunc
where c.castsource = 25 and c.casttarget = t.oid and p.prolang > 13)`

// Events is a set of kinds of changes, by the bits of pg_trigger.tgtype.
type Events uint8

// The events.
const (
	OnInsert Events = 4
	OnDelete Events = 8
	OnUpdate Events = 16
	// OnDefault is an UPDATE that gives a column its default.
	OnDefault Events = 128
	OnAny            = OnInsert | OnDelete | OnUpdate | OnDefault
)

// Code is something of a relation that the server runs when rows change, and that may use other objects.
type Code struct {
	Kind   string `json:"kind"` // trigger, rule, default, constraint, index or type
	Name   string `json:"name"` // for a default, that of its column
	Events Events `json:"events"`
	Uses   Uses   `json:"uses"`  // without the relation itself
	Local  bool   `json:"local"` // as of a function

	Function     uint32   `json:"function"` // of a trigger
	Before       bool     `json:"before"`
	PerStatement bool     `json:"per_statement"`
	Deferrable   bool     `json:"deferrable"`
	Transitions  []string `json:"transitions"` // the names of a trigger's transition tables
	Queries      bool     `json:"queries"`     // the rule has a query, which may be of the relation itself
}

// Action is what a foreign key does to its table after a change of the table that it refers to.
type Action struct {
	Table  uint32 `json:"table"` // that has the foreign key
	After  Events `json:"after"`
	Causes Events `json:"causes"`
}

// Reference is a foreign key.
type Reference struct {
	Name  string      `json:"name"`
	To    uint32      `json:"to"`
	Pairs [][2]string `json:"pairs"` // each column with the one that it refers to
	Local bool        `json:"local"` // as of a ForeignKey

	Validated  bool `json:"validated,omitzero"` // it holds for the rows from before it too
	Deferrable bool `json:"deferrable,omitzero"`
}

// Argument is an input of a function.
type Argument struct {
	Name string `json:"name"` // empty if it has none
	Type uint32 `json:"type"`
	Row  uint32 `json:"row"` // the relation whose row type that is, or 0
}

// codeSQL continues a WITH clause that has vouched. It defines code, with the list of each relation, and converter,
// with the functions of casts and domains.
const codeSQL = `converter (function, type, alias) as materialized (
	select c.castfunc, t.oid, case when c.castcontext = 'i' then '' when t.oid <> c.casttarget then null
		when t.oid < 16384 then '::' else t.typname::text end
	from pg_cast c join pg_type t on t.oid in (c.castsource, c.casttarget) where c.oid >= 16384 and c.castfunc >= 16384
	union all
	select coalesce(x.oprcode::oid, d.refobjid), t.oid, t.typname
	from pg_type t cross join lateral (
		select k.tableoid, k.oid from pg_constraint k where k.contypid = t.oid
		union all select t.tableoid, t.oid where t.typdefaultbin is not null) o (classid, objid)
	join pg_depend d on (d.classid, d.objid) = (o.classid, o.objid)
	left join pg_operator x on (x.tableoid, x.oid) = (d.refclassid, d.refobjid)
	where t.oid >= 16384 and t.typtype = 'd' and d.refclassid in ('pg_proc'::regclass, x.tableoid)
),
converted (function, type) as (
	select c.function, c.type from converter c where c.type >= 16384
	union
	select c.function, t.oid from converted c join pg_type t on c.type in (t.typbasetype, t.typelem)
),
piece (rel, classid, objid, kind, name, events, more) as (
	select t.tgrelid, t.tableoid, t.oid, 'trigger', t.tgname, t.tgtype & 28, jsonb_build_object(
		'function', t.tgfoid::int8, 'per_statement', t.tgtype & 1 = 0, 'deferrable', t.tgdeferrable,
		'before', t.tgtype & 2 <> 0, 'transitions', array_remove(array[t.tgoldtable, t.tgnewtable], null))
	from pg_trigger t where not t.tgisinternal and t.tgenabled in ('O', 'A') and t.tgname !~ '^ringside_'
	union all
	select w.ev_class, w.tableoid, w.oid, 'rule', w.rulename, case w.ev_type when '2' then 16 when '3' then 4 else 8 end,
		jsonb_build_object('per_statement', w.ev_action::text collate "C" ~ 'NOTIFYSTMT',
			'queries', concat(w.ev_action, w.ev_qual) collate "C" ~ ':commandType [1-4] ')
	from pg_rewrite w where w.oid >= 16384 and w.ev_type <> '1' and w.ev_enabled in ('O', 'A')
	union all
	select f.adrelid, f.tableoid, f.oid, case when a.attgenerated = '' then 'default' else 'generated column' end,
		a.attname, case when a.attgenerated = '' then 132 else 20 end, null
	from pg_attrdef f join pg_attribute a on (a.attrelid, a.attnum) = (f.adrelid, f.adnum)
	where a.attname <> 'ringside_vnode' and f.adbin::text collate "C" ~ 'funcid '
	union all
	select k.conrelid, k.tableoid, k.oid, 'constraint', k.conname, 20, null
	from pg_constraint k where k.oid >= 16384 and k.contype = 'c' and k.conrelid <> 0
	union all
	select x.indrelid, c.tableoid, c.oid, 'index', c.relname, 20, null from pg_index x,
		lateral (select i.tableoid, i.oid, i.relname from pg_class i where i.oid = x.indexrelid offset 0) c
	where (x.indexprs is not null or x.indpred is not null) and c.relname !~ '_ringside_idx[0-9]*(_cc(new|old)[0-9]*)?$'
),
code (rel, list) as materialized (
	select rel, jsonb_agg(described order by described ->> 'name') from (
		select p.rel, coalesce(p.more, '{}') || jsonb_build_object('kind', p.kind, 'name', p.name, 'events', p.events,
			'local', (p.classid, p.objid) in (select classoid, objoid from vouched),
			'uses', jsonb_build_object('relations', u.relations, 'functions', u.functions))
		from piece p, lateral (
			select array_agg(distinct d.refobjid::int8) filter (where d.refclassid = 'pg_class'::regclass),
				array_agg(distinct coalesce(x.oprcode::oid, d.refobjid)::int8)
					filter (where d.refclassid in ('pg_proc'::regclass, x.tableoid))
			from pg_depend d left join pg_operator x on (x.tableoid, x.oid) = (d.refclassid, d.refobjid)
			where (d.classid, d.objid) = (p.classid, p.objid) and d.refobjid <> p.rel and d.deptype = 'n'
		) u (relations, functions)
		where p.more is not null or u.relations is not null or u.functions is not null
		union all
		select a.attrelid, jsonb_build_object('kind', 'type', 'name', t.typname, 'events', 20,
			'uses', jsonb_build_object('functions', array_agg(distinct c.function::int8)))
		from converted c join pg_type t on t.oid = c.type join pg_attribute a on a.atttypid = c.type and not a.attisdropped
		group by a.attrelid, t.typname
	) c (rel, described) group by rel
),
actions (rel, list) as materialized (
	select k.confrelid, json_agg(json_build_object('table', k.conrelid::int8, 'after', a.after,
		'causes', case when a.kind = 'd' then 144 when a.kind = 'n' then 16 else a.after end))
	from pg_constraint k, lateral (values (8, k.confdeltype), (16, k.confupdtype)) a (after, kind)
	where k.contype = 'f' and a.kind not in ('a', 'r') group by 1
),
refers (rel, list) as materialized (
	select k.conrelid, json_agg(json_build_object('name', k.conname, 'to', k.confrelid::int8,
		'local', nullif((k.tableoid, k.oid) in (select classoid, objoid from vouched), false),
		'validated', k.convalidated, 'deferrable', k.condeferrable,
		'pairs', (select json_agg(array[
				(select a.attname from pg_attribute a where (a.attrelid, a.attnum) = (k.conrelid, c.own)),
				(select a.attname from pg_attribute a where (a.attrelid, a.attnum) = (k.confrelid, c.other))])
			from unnest(k.conkey, k.confkey) c (own, other))) order by k.conname)
	from pg_constraint k where k.contype = 'f' group by 1
)`

// argumentsSQL lists the inputs of the function p.
const argumentsSQL = `select json_agg(json_build_object('name', a.name, 'type', a.type::int8, 'row', t.typrelid::int8)
		order by a.n)
	from unnest(coalesce(p.proallargtypes, p.proargtypes::oid[]), p.proargnames, p.proargmodes)
		with ordinality a (type, name, mode, n)
	join pg_type t on t.oid = a.type where coalesce(a.mode, 'i') in ('i', 'b', 'v')`

// takesDomainSQL says that the function p is not built in, and has an argument of a domain.
const takesDomainSQL = `p.oid >= 16384
	and exists (select from pg_type t where t.oid = any (p.proargtypes) and t.typtype = 'd')`

// mayQuerySQL gives Function.MayQuery of the function p. No catalog says what compiled code does. So it trusts a
// function that is IMMUTABLE, one of the listed extensions, and one of any extension that takes no argument, as the
// generators of ids do. Languages up to OID 13 are internal and C.
const mayQuerySQL = `case when p.prolang <= 13 and p.provolatile <> 'i' then not exists (
	select from pg_depend d join pg_extension e on e.oid = d.refobjid
	where (d.classid, d.objid, d.deptype) = (p.tableoid, p.oid, 'e') and (p.pronargs = 0 or e.extname in (
		'citext', 'hstore', 'intarray', 'isn', 'ltree', 'pg_trgm', 'pg_uuidv7', 'pgcrypto', 'postgis', 'postgis_raster',
		'postgis_sfcgal', 'unaccent', 'uuid-ossp', 'vector', 'xml2'))) end`

// aliasesSQL gives Function.Aliases of the function p.
const aliasesSQL = `select json_agg(distinct alias) from (
	select c.alias from converter c where c.function = p.oid and c.alias is not null
	union all
	select t.typname::text from converted c join pg_type t on t.oid = c.type where c.function = p.oid and t.typtype = 'd'
	union all
	select '.' || p.proname from pg_type t where p.pronargs = 1 and t.oid = p.proargtypes[0] and t.typrelid <> 0
		and not exists (select from pg_attribute a where a.attrelid = t.typrelid and a.attname = p.proname)) a (alias)`
