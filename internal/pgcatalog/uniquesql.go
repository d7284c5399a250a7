package pgcatalog

// onlyRandom matches the stored tree of a default that is gen_random_uuid() (3432), converted at most by its output.
const onlyRandom = `^(\{(COERCEVIAIO|RELABELTYPE) :arg )*\{FUNCEXPR :funcid 3432 [^{]*$`

// involvedSQL finds the columns that the unique or exclusion index x uses. It reads the stored trees, in which the
// number 0 stands for the whole row. ringside.unique_indexes does the same.
const involvedSQL = `select json_agg(a.attname) as names, array_agg(a.attnum) as numbers,
		min(a.attname::text) filter (where a.attnum = x.indkey[0]) as leads
	from pg_attribute a
	where (x.indisunique or x.indisexclusion) and a.attrelid = x.indrelid and a.attnum > 0 and not a.attisdropped
		and (a.attnum = any ((x.indkey::int2[])[0:x.indnkeyatts - 1])
			or strpos(concat(x.indexprs, x.indpred), ':varattno ' || a.attnum || ' ') > 0
			or strpos(concat(x.indexprs, x.indpred), ':varattno 0 ') > 0)`

// uniqueSQL is the arguments of json_build_object that describe that index. i is the result of involvedSQL.
const uniqueSQL = `'involves', i.names, 'leads', i.leads,
		'identifies', (select true from pg_constraint k where x.indisunique and k.conrelid = x.indrelid
			and k.conindid = x.indexrelid and k.contype in ('p', 'u') and not k.condeferrable and x.indisvalid limit 1),
		'set_on_update', (select true from pg_constraint k where i.numbers is not null and k.conrelid = x.indrelid
			and k.conkey && i.numbers and k.confupdtype in ('c', 'n', 'd') limit 1),
		'set_on_delete', (select true from pg_constraint k where i.numbers is not null and k.conrelid = x.indrelid
			and k.conkey && i.numbers and k.confdeltype in ('n', 'd') limit 1),
		'distinguishes', (
			select json_agg(a.attname) from generate_series(0, x.indnkeyatts - 1) k
			join pg_attribute a on a.attrelid = x.indrelid and a.attnum = x.indkey[k]
			where a.attnum > 0 and (x.indisunique or x.indisexclusion and exists (
					select from pg_constraint e join pg_operator p on p.oid = e.conexclop[k + 1] and p.oprname = '='
					where e.conrelid = x.indrelid and e.conindid = x.indexrelid))
				and (select l.collisdeterministic from pg_collation l where l.oid = x.indcollation[k]) is not false)`
