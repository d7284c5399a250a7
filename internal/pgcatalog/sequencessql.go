package pgcatalog

import "ringside/shard"

// SpreadSequencesSQL lists the sequences whose values may be on other shards: those of sharded tables, of reference
// tables and of the tables $1, and those of no table. A sequence ends where its narrowest column does.
var SpreadSequencesSQL = `with uses (seq, tbl, attnum, direct) as (
	select d.refobjid, f.adrelid, f.adnum::int,
		pg_catalog.pg_get_expr(f.adbin, f.adrelid) ~ $$^\(?nextval\('[^']*'::regclass\)(\)::\w+)?$$
	from pg_catalog.pg_attrdef f join pg_catalog.pg_depend d on (d.classid, d.objid) = (f.tableoid, f.oid)
	where d.refclassid = 'pg_catalog.pg_class'::regclass
	union
	select d.objid, d.refobjid, d.refobjsubid, true from pg_catalog.pg_depend d
	where d.classid = 'pg_catalog.pg_class'::regclass and d.refclassid = d.classid
), columns as (
	select u.seq, pg_catalog.format('%s.%I', t.relnamespace::regnamespace, t.relname) as tbl,
		pg_catalog.quote_ident(a.attname) as col,
		case when u.direct and not t.relispartition and t.relkind in ('r', 'p') and t.relpersistence <> 't' then
			case coalesce(nullif(y.typbasetype, 0), y.oid)
				when 'int2'::regtype then 32767 when 'int4'::regtype then 2147483647
				when 'int8'::regtype then 9223372036854775807 when 'numeric'::regtype then 9223372036854775807 end
		end as most,
		t.oid in (select tbl::oid from ringside.sharded_table) or ringside.reference_kind(t.oid) is not null
			or t.oid in (select (` + shard.ResolveTableSQL("given.name") + `)::oid from unnest($1::text[]) given(name))
			as spread
	from uses u join pg_catalog.pg_sequence q on q.seqrelid = u.seq join pg_catalog.pg_class t on t.oid = u.tbl
	join pg_catalog.pg_attribute a on (a.attrelid, a.attnum) = (u.tbl, u.attnum)
	join pg_catalog.pg_type y on y.oid = a.atttypid
), summary as (
	select seq, bool_or(spread) as spread, min(most) as most,
		array_agg(tbl order by tbl, col) filter (where spread and most is not null) as tables,
		array_agg(col order by tbl, col) filter (where spread and most is not null) as columns
	from columns group by seq
)
select c.oid, pg_catalog.format('%s.%I', c.relnamespace::regnamespace, c.relname), q.seqincrement,
	case when q.seqincrement > 0 then least(q.seqmax, s.most) else greatest(q.seqmin, -s.most) end, s.tables, s.columns,
	pg_catalog.has_sequence_privilege(q.seqrelid, 'usage'), pg_catalog.has_sequence_privilege(q.seqrelid, 'update')
from pg_catalog.pg_sequence q join pg_catalog.pg_class c on c.oid = q.seqrelid left join summary s on s.seq = c.oid
where not q.seqcycle and c.relpersistence <> 't' and (s.spread or s.seq is null
	and c.relnamespace <> 'ringside'::regnamespace and pg_catalog.has_sequence_privilege(q.seqrelid, 'usage')
	and not exists (select from pg_catalog.pg_depend d where (d.classid, d.objid, d.deptype) = (c.tableoid, c.oid, 'e')))
order by 2`

// LastValueSQL gives the last value of the sequence with the quoted name $1; null if it is missing, unused or hidden.
const LastValueSQL = `select min(last_value) from pg_catalog.pg_sequences
where pg_catalog.format('%I.%I', schemaname, sequencename) = $1`
