package pgcatalog

// involvedSQL finds the columns that the unique or exclusion index x uses. It reads the stored trees, in which the
// number 0 stands for the whole row. ringside.unique_indexes does the same.
const involvedSQL = `select json_agg(a.attname) as names, array_agg(a.attnum) as numbers,
		min(a.attname::text) filter (where a.attnum = x.indkey[0]) as leads
	from pg_attribute a
	where (x.indisunique or x.indisexclusion) and a.attrelid = x.indrelid and a.attnum > 0 and not a.attisdropped
		and (a.attnum = any ((x.indkey::int2[])[0:x.indnkeyatts - 1])
			or strpos(concat(x.indexprs, x.indpred), ':varattno ' || a.attnum || ' ') > 0
			or strpos(concat(x.indexprs, x.indpred), ':varattno 0 ') > 0)`

// identifiesSQL gives Relation.Identifies of the unique index x. A built-in class for patterns has its type's equality.
const identifiesSQL = `x.indisvalid and x.indimmediate and not x.indisexclusion
	and x.indexprs is null and x.indpred is null
	and not exists (select from generate_series(0, x.indnkeyatts - 1) k
		where x.indcollation[k] <> (select a.attcollation from pg_attribute a
				where (a.attrelid, a.attnum) = (x.indrelid, x.indkey[k]))
			or not (select o.opcdefault or o.oid < 16384 and o.opcname ~ '_pattern_ops$' from pg_opclass o
				where o.oid = x.indclass[k]))
	and (` + comparedSQL + `)`

// comparedSQL is the condition that the index x is not waiting for its rows to be compared across shards. Only one that
// is built concurrently can be:
//
//  1. It becomes valid on the home shard. That writes its row of pg_index last.
//  2. The other shards build theirs, and the sidecar compares them. Either may fail, or the sidecar may die.
//  3. MarkComparedSQL writes its row of pg_class.
//
// An index that is older than the sharding of its table has had all rows on one shard.
const comparedSQL = `(select (c.xmin::text::int8 - x.xmin::text::int8) & 2147483648 = 0 from pg_class c
		where c.oid = x.indexrelid)
	or not exists (select from pg_trigger t
		where t.tgrelid = x.indrelid and t.tgname = 'ringside_guard_truncate' and t.oid < x.indexrelid)`

// MarkComparedSQL notes on the home shard that no two shards have a value of an index, whose name is quoted. To reset
// an option that no index has changes only the version of the row, and holds up no reader or writer.
func MarkComparedSQL(index string) string { return "alter index " + index + " reset (ringside)" }

// uniqueSQL is the arguments of json_build_object that describe that index. i is the result of involvedSQL.
const uniqueSQL = `'involves', i.names, 'leads', i.leads,
		'identifies', case when x.indisunique then nullif(` + identifiesSQL + `, false) end,
		'set_on_update', (select true from pg_constraint k where i.numbers is not null and k.conrelid = x.indrelid
			and k.conkey && i.numbers and k.confupdtype in ('c', 'n', 'd') limit 1),
		'set_on_delete', (select true from pg_constraint k where i.numbers is not null and k.conrelid = x.indrelid
			and k.conkey && i.numbers and k.confdeltype in ('n', 'd') limit 1),
		'distinguishes', (` + distinguishesSQL + `)`

// distinguishesSQL lists the columns in which two rows must have the same value to conflict in the index x.
const distinguishesSQL = `select json_agg(a.attname) from generate_series(0, x.indnkeyatts - 1) k
	join pg_attribute a on a.attrelid = x.indrelid and a.attnum = x.indkey[k]
	where a.attnum > 0 and (x.indisunique or x.indisexclusion and exists (
			select from pg_constraint e join pg_operator p on p.oid = e.conexclop[k + 1] and p.oprname = '='
			where e.conrelid = x.indrelid and e.conindid = x.indexrelid))
		and (select l.collisdeterministic from pg_collation l where l.oid = x.indcollation[k]) is not false`
