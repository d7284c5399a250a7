package doctor

import (
	"slices"

	"ringside/shard"
)

// table is one table of the application, with its partitions. Names are quoted unless a comment says otherwise.
type table struct {
	OID, Root        uint32 // Root is of its partition tree, and may be the table itself
	Name             string // as short as the search path allows
	Full, Schema     string
	Plain, Relation  string // schema.name and name, unquoted
	Partitions       int
	Partitioned      bool
	Columns          []column
	Key              []string // unquoted
	Guarded          bool     // by ringside
	Secured, Forced  bool     // row security applies to the role; it would even to the owner
	SchemaUsable     bool
	SchemaOpen       bool     // the role may create in it
	Lacks            []string // of select, insert, update and delete
	Others           []owned  // of the tree, the tables that the role does not own
	Leaves, Unlogged []string // of the tree
	Inherits         []string // statements that end its inheritance
	Rules            []string // statements that drop them
	Uniques          []unique
	Foreign          []foreignKey // from it
	Sequences        []sequence
	Triggers         []trigger // and rules
}

type column struct {
	Name, Quoted, Type string
	NotNull            bool
	Placeable          bool    // its type can be a shard key's
	OID                bool    // it can refer to large objects
	Values             float64 // how many different ones it has, by the statistics; 0: unknown
}

type owned struct {
	Table, Owner string
	Superuser    bool
}

type unique struct {
	Name    string
	Columns []string // unquoted
	Whole   bool     // it is the table's own, and can be its replica identity if the columns are NOT NULL
}

type foreignKey struct {
	Name, Table       string // Table may be a partition
	To                uint32 // a root
	ToName            string
	Columns, Referred []string // unquoted
	Acts              bool     // it has CASCADE, SET NULL or SET DEFAULT
}

type sequence struct {
	Column    string
	Increment int64
}

type trigger struct {
	Name, Table string
	Keyword     string // trigger or rule
	Enabled     string // pg_trigger.tgenabled
}

func (db *database) table(oid uint32) *table {
	if i := slices.IndexFunc(db.tables, func(t table) bool { return t.OID == oid }); i >= 0 {
		return &db.tables[i]
	}
	return nil
}

func (t *table) column(name string) (column, bool) {
	if i := slices.IndexFunc(t.Columns, func(c column) bool { return c.Name == name }); i >= 0 {
		return t.Columns[i], true
	}
	return column{}, false
}

// columnsSQL names the columns of a relation that have these numbers, in their order.
func columnsSQL(relation, numbers string) string {
	return `array(select a.attname from unnest(` + numbers + `) with ordinality n(num, place)
		join pg_attribute a on a.attrelid = ` + relation + ` and a.attnum = n.num order by n.place)`
}

// tablesSQL describes the application's tables, and resolves the names $1. A partition is listed only if it is named.
// The statement reads catalogs only and calls nothing that locks a table, so it neither waits for a migration nor
// delays one. The mover's description of a table cannot serve here: it needs the schema ringside and the guard.
var tablesSQL = `with named as materialized (
	select u.name, ` + shard.ResolveTableSQL("u.name") + `::oid as oid from unnest($1::text[]) u(name)
)
select json_build_object('oids', (select json_object_agg(name, oid::bigint) from named), 'tables', (
select json_agg(json_build_object(
	'oid', c.oid::bigint, 'root', coalesce(pg_partition_root(c.oid)::oid, c.oid)::bigint,
	'name', c.oid::regclass::text, 'full', format('%I.%I', s.nspname, c.relname), 'schema', quote_ident(s.nspname),
	'plain', s.nspname || '.' || c.relname, 'relation', c.relname,
	'partitioned', c.relkind = 'p', 'partitions', cardinality(tree.oids) - 1,
	'columns', (select json_agg(json_build_object('name', a.attname, 'quoted', quote_ident(a.attname),
			'type', format_type(a.atttypid, a.atttypmod), 'notNull', a.attnotnull,
			'placeable', b.oid = any ('{int2,int4,int8,uuid,text,varchar}'::regtype[]) and a.attgenerated <> 'v'
				and not exists (select from pg_collation l where l.oid = a.attcollation and not l.collisdeterministic),
			'oid', b.oid = 'oid'::regtype,
			'values', (select max(case when z.n_distinct < 0 then -z.n_distinct * c.reltuples else z.n_distinct end)
				from pg_stats z where z.schemaname = s.nspname and z.tablename = c.relname
					and z.attname = a.attname)) order by a.attnum)
		from pg_attribute a, lateral (with recursive base(oid) as (select a.atttypid
				union all select y.typbasetype from base join pg_type y on y.oid = base.oid and y.typtype = 'd')
			select y.oid from base join pg_type y on y.oid = base.oid and y.typtype <> 'd') b
		where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped),
	'key', (select ` + columnsSQL("c.oid", "k.conkey") + ` from pg_constraint k
		where k.conrelid = c.oid and k.contype = 'p'),
	'guarded', exists (select from pg_trigger g where g.tgrelid = c.oid and g.tgname = 'ringside_guard'),
	'secured', row_security_active(c.oid), 'forced', c.relforcerowsecurity,
	'schemaUsable', has_schema_privilege(s.oid, 'usage'), 'schemaOpen', has_schema_privilege(s.oid, 'create'),
	'lacks', array(select p from unnest('{select,insert,update,delete}'::text[]) p
		where not has_table_privilege(c.oid, p)),
	'others', (select json_agg(json_build_object('table', m.name, 'owner', quote_ident(o.rolname),
			'superuser', o.rolsuper) order by m.oid <> c.oid, m.name)
		from unnest(tree.oids, tree.names) m(oid, name) join pg_class l on l.oid = m.oid
			join pg_roles o on o.oid = l.relowner
		where not pg_has_role(o.oid, 'usage')),
	'leaves', array(select m.name from unnest(tree.oids, tree.names) m(oid, name)
		join pg_class l on l.oid = m.oid and l.relkind = 'r' order by 1),
	'unlogged', array(select m.name from unnest(tree.oids, tree.names) m(oid, name)
		join pg_class l on l.oid = m.oid and l.relpersistence = 'u' order by 1),
	'inherits', array(select format('alter table %s no inherit %s;',
			(pg_identify_object(l.tableoid, l.oid, 0)).identity,
			(pg_identify_object(l.tableoid, h.inhparent, 0)).identity)
		from pg_inherits h join pg_class l on l.oid = h.inhrelid and not l.relispartition
		where h.inhrelid = c.oid or h.inhparent = c.oid order by 1),
	'rules', array(select format('drop rule %I on %I.%I;', w.rulename, s.nspname, c.relname)
		from pg_rewrite w where w.ev_class = c.oid and w.ev_type <> '1' order by 1),
	'uniques', (select json_agg(json_build_object('name', quote_ident(i.relname),
			'columns', ` + columnsSQL("x.indrelid", "(x.indkey::int2[])[0:x.indnkeyatts - 1]") + `,
			'whole', x.indrelid = c.oid and x.indisunique and x.indisvalid and x.indimmediate
				and x.indpred is null and x.indexprs is null) order by i.relname)
		from pg_index x join pg_class i on i.oid = x.indexrelid and (x.indrelid = c.oid or not i.relispartition)
		where x.indrelid = any (tree.oids) and (x.indisunique or x.indisexclusion)),
	'foreign', (select json_agg(json_build_object('name', quote_ident(k.conname), 'table', m.name,
			'to', r.oid::bigint, 'toName', r.oid::regclass::text,
			'acts', k.confdeltype in ('c', 'n', 'd') or k.confupdtype in ('c', 'n', 'd'),
			'columns', ` + columnsSQL("k.conrelid", "k.conkey") + `,
			'referred', ` + columnsSQL("k.confrelid", "k.confkey") + `) order by m.name, k.conname)
		from unnest(tree.oids, tree.names) m(oid, name)
		join pg_constraint k on k.conrelid = m.oid and k.contype = 'f' and k.conparentid = 0,
		lateral (select coalesce(pg_partition_root(k.confrelid)::oid, k.confrelid)) r(oid)),
	'sequences', (select json_agg(json_build_object('column', quote_ident(a.attname), 'increment', q.seqincrement)
			order by a.attnum)
		from (select f.adnum, d.refobjid from pg_attrdef f join pg_depend d on d.objid = f.oid
				where f.adrelid = c.oid and d.classid = 'pg_attrdef'::regclass and d.refclassid = 'pg_class'::regclass
			union select d.refobjsubid, d.objid from pg_depend d
				where d.refobjid = c.oid and d.classid = 'pg_class'::regclass and d.refclassid = d.classid
		) u(attnum, seq)
		join pg_sequence q on q.seqrelid = u.seq join pg_attribute a on a.attrelid = c.oid and a.attnum = u.attnum),
	'triggers', (select json_agg(json_build_object('name', quote_ident(g.name), 'table', m.name, 'keyword', g.keyword,
			'enabled', g.enabled) order by g.name, m.name)
		from unnest(tree.oids, tree.names) m(oid, name), lateral (
			select tgname, 'trigger', tgenabled from pg_trigger where tgrelid = m.oid and not tgisinternal
				and not ` + shard.OwnTriggerSQL + `
			union all select rulename, 'rule', ev_enabled from pg_rewrite where ev_class = m.oid and ev_type <> '1'
		) g(name, keyword, enabled) where g.enabled <> 'D')
) order by c.oid::regclass::text collate "C")
from pg_class c join pg_namespace s on s.oid = c.relnamespace, lateral (
	with recursive member(oid) as (select c.oid
		union all select h.inhrelid from member join pg_inherits h on h.inhparent = member.oid where c.relkind = 'p')
	select array_agg(oid), array_agg((pg_identify_object(c.tableoid, oid, 0)).identity) from member) tree(oids, names)
where c.relkind in ('r', 'p') and c.relpersistence <> 't' and (c.oid in (select oid from named)
	or not c.relispartition and s.nspname not in ('pg_catalog', 'information_schema')
	and (s.nspname <> 'ringside' or ` + shard.ResolveTableSQL("'ringside.' || c.relname") + ` is not null)
	and not exists (select from pg_depend d where d.classid = c.tableoid and d.objid = c.oid and d.deptype = 'e'))
))::text`
