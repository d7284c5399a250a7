package pgcatalog

// hasOriginSQL is the condition that the server may have an apply worker of logical replication. Built-in subscriptions
// and extensions such as pglogical all keep their progress in a replication origin, and only the former list their
// tables in a system catalog.
const hasOriginSQL = `exists (select from pg_catalog.pg_replication_origin)`

// replicaTriggerSQL gives the row version of the working replica trigger beside the statement trigger g.
const replicaTriggerSQL = `select x.xmin from pg_catalog.pg_trigger x
	where g.tgtype = 60 and x.tgrelid = g.tgrelid and x.tgname = 'ringside_report_replica_change' and x.tgenabled = 'R'
		and x.tgtype = 29 and x.tgqual is null and pg_catalog.cardinality(x.tgattr::int2[]) = 0
		and (x.tgfoid, x.tgargs) = (g.tgfoid, g.tgargs)`

// LacksReplicaTriggerSQL is the condition that an apply worker could write the table of the statement trigger g without
// ending a token. Such a worker fires no statement trigger but that of TRUNCATE. A keyed table has a row trigger
// anyway, and a partitioned one has no rows of its own.
const LacksReplicaTriggerSQL = `(g.tgtype = 60 and ` + hasOriginSQL + ` and not exists (` + replicaTriggerSQL + `)
	and (select x.relkind = 'r' from pg_catalog.pg_class x where x.oid = g.tgrelid))`

// TokenTriggersSQL is a lateral subquery that describes the triggers by which the relation r ends its tokens. It has no
// row unless they work. It calls none of ringside's functions, which an older shard lacks. Its columns are:
//
//	token      the id of the table
//	arguments  those of the row trigger (sql/46-values.sql of package origin), with spaces between; empty: it is unkeyed
//	version    changes with any of the triggers
//	lineage    likewise, but outlasts a call of ringside.key_table that adds no column
const TokenTriggersSQL = `select a.token, pg_catalog.concat_ws(' ', g.xmin, v.xmin, replica.xmin) as version,
	case when g.xmin = v.xmin and g.xmin::text = w.words[2] then w.words[3]
		else pg_catalog.concat_ws(' ', g.xmin, v.xmin, replica.xmin) end as lineage,
	coalesce(pg_catalog.rtrim(pg_catalog.replace(pg_catalog.encode(v.tgargs, 'escape'), $zero$\000$zero$, ' ')), '') as arguments
from pg_catalog.pg_trigger g
cross join lateral pg_catalog.string_to_array(pg_catalog.encode(g.tgargs, 'escape'), $zero$\000$zero$) w(words)
cross join lateral pg_catalog.substr(w.words[1], case g.tgtype when 60 then 1 else 17 end, 16) a(token)
left join lateral (select x.xmin, x.tgargs from pg_catalog.pg_trigger x
	where g.tgtype = 32 and x.tgrelid = g.tgrelid and x.tgname = ('ringside_report_' || a.token || '_values')::name
		and x.tgenabled = 'A' and x.tgtype = 29 and pg_catalog.cardinality(x.tgattr::int2[]) = 0
		and x.tgfoid = (select pg_catalog.to_regprocedure('ringside.report_values()')) offset 0) v on true
left join lateral (` + replicaTriggerSQL + ` offset 0) replica on true
where g.tgrelid = r.oid and g.tgname = 'ringside_report_any_change' and g.tgenabled = 'A' and g.tgqual is null
	and (g.tgtype = 60 or v.xmin is not null) and pg_catalog.cardinality(g.tgattr::int2[]) = 0
	and g.tgfoid = (select pg_catalog.to_regprocedure('ringside.report_change()'))
	and not ` + LacksReplicaTriggerSQL + ` offset 0`

// SecretSQL gives the secret under which results are sealed.
const SecretSQL = `select secret from ringside.result_secret`

// ColumnValuesSQL gives a JSON object with the estimated number of distinct values in each column of a table, whose
// name as schema.table replaces the verb.
const ColumnValuesSQL = `select convert_to(coalesce((` + ValuesByColumnSQL + `), '{}')::text, 'UTF8')
from (values (convert_from(decode('%x', 'hex'), 'UTF8'))) wanted (name)
left join (pg_class c join pg_namespace n on n.oid = c.relnamespace)
	on c.relkind in ('r', 'p') and n.nspname || '.' || c.relname = wanted.name`

// ValuesByColumnSQL is a subquery that gives that object for the table c in the schema n. A column without statistics
// has the planner's default, unless it is unique. So has one whose statistics are a share of the rows, while the table
// counts as empty, as it does after TRUNCATE.
const ValuesByColumnSQL = `select json_object_agg(a.attname, case
	when exists (select from pg_index x where x.indrelid = c.oid and x.indisunique and x.indnkeyatts = 1
		and x.indkey[0] = a.attnum and x.indpred is null) then greatest(c.reltuples, 200) + 1
	when s.n_distinct > 0 then s.n_distinct
	when s.n_distinct < 0 and c.reltuples > 0 then -s.n_distinct * c.reltuples
	else 200 end)
from pg_attribute a left join lateral (select x.n_distinct from pg_stats x
	where (x.schemaname, x.tablename, x.attname) = (n.nspname, c.relname, a.attname) limit 1) s on true
where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped`
