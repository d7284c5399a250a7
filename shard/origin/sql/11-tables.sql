-- What the system catalogs say of sharded tables. Nothing else decides on a shard which those are, so migrations, dumps
-- and restores have nothing to keep in step.
--
-- A table is sharded if it has the trigger ringside_guard, in one of two forms:
--   ringside.guard('', column)  the vnode is computed from the shard column
--   ringside.guard(key, ...)    the vnode is stored in the generated column ringside_vnode
-- The mover of schema version 10 finds both, and moves a table only if the arguments are the columns of its primary
-- key. No column has an empty name, so it refuses the first form instead of leaving such a table behind.
--
-- Where the SQL endpoint is in use the guard is a pair. The constraint trigger ringside_guard_deferred, with the same
-- arguments, fires in the endpoint's sessions, and ringside_guard in all others.

-- The vnode is part of indexes: no operator in a writer's search path may change it, or run as another role.
alter function ringside.vnode(text) set search_path = pg_catalog, pg_temp;

-- has_column(table, name) asks the present catalog; a query of pg_attribute would ask the transaction's snapshot.
create or replace function ringside.has_column(tbl oid, col text) returns boolean
language plpgsql stable strict as $$
begin
	return pg_catalog.has_column_privilege(tbl, col, 'select') is not null;
exception when undefined_column then
	return false;
end $$;

-- table_tree(table) is a table and its partitions at all levels. Unlike pg_partition_tree it takes no locks.
create or replace function ringside.table_tree(tbl regclass) returns setof regclass
language sql stable rows 10 set search_path = pg_catalog, pg_temp as $$
	with recursive tree (oid) as (
		select tbl::oid
		union all
		select h.inhrelid from tree join pg_inherits h on h.inhparent = tree.oid
		join pg_class c on c.oid = h.inhrelid and c.relispartition
	)
	select oid::regclass from tree
$$;

-- guard_root(table) is the table that the guard was put on: the table itself, or one that it is a partition of.
create or replace function ringside.guard_root(tbl regclass) returns regclass
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	return coalesce((
		select a.relid from pg_partition_ancestors(tbl) a
		join pg_trigger t on t.tgrelid = a.relid and t.tgname = 'ringside_guard' and t.tgparentid = 0), tbl);
end $$;

-- primary_key(table) lists the columns of the primary key. Text is sorted alike on every shard, whatever its
-- collation: the pages of a move are ranges of the vnode index.
create or replace function ringside.primary_key(tbl regclass)
returns table (place int, col name, collated boolean)
language sql stable rows 2 set search_path = pg_catalog, pg_temp as $$
	select k.place::int, a.attname, a.attcollation <> 0
	from pg_index x cross join lateral unnest(x.indkey::smallint[]) with ordinality as k(num, place)
	join pg_attribute a on a.attrelid = x.indrelid and a.attnum = k.num
	where x.indrelid = tbl and x.indisprimary and k.place <= x.indnkeyatts
$$;

-- index_key(table) is what follows the vnode in the definition of the vnode index.
create or replace function ringside.index_key(tbl regclass) returns text
language sql stable set search_path = pg_catalog, pg_temp as $$
	select string_agg(quote_ident(k.col) || case when k.collated then ' collate "C"' else '' end, ', ' order by k.place)
	from ringside.primary_key(tbl) k
$$;

-- vnode_argument(expression) is the column in ringside.vnode(column::text), as the server prints that; else null.
create or replace function ringside.vnode_argument(expression text) returns name
language sql immutable set search_path = pg_catalog, pg_temp as $body$
	select (parse_ident(substring(expression
		from $re$^ringside\.vnode\(\(?("(?:[^"]|"")+"|[a-z0-9_]+)(?:\)::text)?\)$$re$)))[1]::name
$body$;

-- vnode_indexes(table) lists the indexes that begin with a vnode.
--   shard_by  the column that it is computed from; null: it is the column ringside_vnode
--   fits      the index is valid, and goes on with the present primary key
--   own       its name is one that ringside gives, or that REINDEX CONCURRENTLY gives to a copy of such an index
create or replace function ringside.vnode_indexes(tbl regclass)
returns table (idx regclass, shard_by name, fits boolean, own boolean)
language sql stable rows 1 set search_path = pg_catalog, pg_temp set quote_all_identifiers = off as $$
	select x.indexrelid::regclass, ringside.vnode_argument(d.first),
		x.indisvalid and x.indpred is null and c.relam = (select m.oid from pg_am m where m.amname = 'btree')
		and coalesce(ringside.index_key(tbl) = (
			select string_agg(pg_get_indexdef(x.indexrelid, n + 1, false)
				|| case when x.indcollation[n] = '"C"'::regcollation then ' collate "C"' else '' end
				|| case when x.indoption[n] <> 0 then ' in another order' else '' end, ', ' order by n)
			from generate_series(1, x.indnkeyatts - 1) n), false),
		c.relname ~ '_ringside_idx[0-9]*(_cc(new|old)[0-9]*)?$'
	from pg_index x join pg_class c on c.oid = x.indexrelid
	cross join lateral pg_get_indexdef(x.indexrelid, 1, false) as d(first)
	where x.indrelid = tbl and (d.first = 'ringside_vnode' or ringside.vnode_argument(d.first) is not null)
$$;

-- The number of each guard's shard column, by which the column is found once it has been renamed. Whatever could depend
-- on the column instead would show in the application's schema, or forbid ALTER COLUMN TYPE. A dump renumbers columns,
-- so a row holds only for the trigger and the table that have its OIDs.
create table if not exists ringside.shard_column_number (
	guard  oid primary key,
	tbl    oid not null,
	attnum smallint not null
);
grant select on ringside.shard_column_number to public;

-- shard_column(table, name) is the present name of the shard column that the guard was given. If the table has no
-- column of that name any more, its number or a vnode index tells what it was renamed to. Null: it is gone. The name
-- comes first, since a migration that fills a new column and swaps the names means the new one.
create or replace function ringside.shard_column(tbl regclass, given text) returns name
language plpgsql stable as $$
begin
	if ringside.has_column(tbl, given) then
		return given;
	end if;
	tbl := ringside.guard_root(tbl);
	return coalesce(( -- these functions ask the present catalog, as has_column does
		select (pg_catalog.pg_identify_object_as_address('pg_catalog.pg_class'::pg_catalog.regclass, n.tbl, n.attnum)
			).object_names[3]::name
		from ringside.shard_column_number n join pg_catalog.pg_trigger g on (g.oid, g.tgrelid) = (n.guard, n.tbl)
		where n.tbl = shard_column.tbl and g.tgname = 'ringside_guard'
			and pg_catalog.has_column_privilege(n.tbl, n.attnum, 'select') is not null), (
		select i.shard_by from ringside.vnode_indexes(shard_column.tbl) i
		where i.shard_by is not null order by i.own desc, i.idx desc limit 1));
end $$;

-- stored_from(table) is the column that ringside_vnode is generated from; null if it is not ringside.vnode of one
-- column. PostgreSQL 14 records the dependencies for the generated column, later versions for its expression.
create or replace function ringside.stored_from(tbl regclass) returns name
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	return (
		select min(k.attname::text)
		from pg_attribute a
		join pg_attrdef f on f.adrelid = a.attrelid and f.adnum = a.attnum
		cross join lateral (values ('pg_attrdef'::regclass, f.oid, 0), ('pg_class'::regclass, a.attrelid, a.attnum))
			as o(classid, objid, objsubid)
		join pg_depend d on (d.classid, d.objid, d.objsubid) = (o.classid, o.objid, o.objsubid)
		left join pg_attribute k on d.refclassid = 'pg_class'::regclass and k.attrelid = d.refobjid
			and k.attnum = d.refobjsubid and k.attnum <> a.attnum
		where a.attrelid = tbl and a.attname = 'ringside_vnode' and a.attgenerated = 's'
		having count(k.attnum) = 1
			and bool_or(d.refclassid = 'pg_proc'::regclass and d.refobjid = 'ringside.vnode(text)'::regprocedure));
end $$;

-- unfit_column(table, column) says why rows cannot be placed by the text of a column, and what to do; null: they can.
-- That text must be the same in every session, and equal exactly when the values are.
create or replace function ringside.unfit_column(tbl regclass, col name) returns text
language sql stable set search_path = pg_catalog, pg_temp as $$
	select case
		when not exists (
			with recursive base (oid) as (
				select a.atttypid
				union all
				select t.typbasetype from base join pg_type t on t.oid = base.oid and t.typtype = 'd'
			)
			select from base where base.oid = any('{smallint,integer,bigint,uuid,text,varchar}'::regtype[]))
		then format('is of type %s: choose a column of an integer type, uuid, text or varchar', a.atttypid::regtype)
		when exists (select from pg_collation c where c.oid = a.attcollation and not c.collisdeterministic)
		then format('has the nondeterministic collation %s: choose another column or collation',
			a.attcollation::regcollation)
		when a.attgenerated = 'v' then 'is a virtual column: choose a stored one'
		-- From PostgreSQL 18 on, attnotnull is also set by a constraint that is NOT VALID.
		when not a.attnotnull or exists (select from pg_constraint k
			where k.conrelid = tbl and k.contype = 'n' and not k.convalidated and k.conkey[1] = a.attnum)
		then 'may be null: make it NOT NULL'
	end
	from pg_attribute a where a.attrelid = tbl and a.attname = col
$$;

-- row_guard(table) describes the row guard of one table or partition; no row: ringside_guard is missing or disabled.
--   split   ringside_guard leaves the endpoint's sessions out: its condition is a call, or before schema 17 has the
--           bytes of the word "endpoint". pg_get_triggerdef would wait for a lock on the table.
--   paired  ringside_guard_deferred is there to guard them
create or replace function ringside.row_guard(tbl regclass)
returns table (func oid, arguments bytea, split boolean, paired boolean)
language sql stable rows 1 set search_path = pg_catalog, pg_temp as $$
	select t.tgfoid, t.tgargs,
		coalesce(t.tgqual::text ^@ '{FUNCEXPR' or t.tgqual::text like '% 101 110 100 112 111 105 110 116 %', false),
		exists (select from pg_trigger d where d.tgrelid = tbl and d.tgname = 'ringside_guard_deferred'
			and d.tgenabled = 'A' and (d.tgfoid, d.tgtype, d.tgargs) = (t.tgfoid, t.tgtype, t.tgargs))
	from pg_trigger t where t.tgrelid = tbl and t.tgname = 'ringside_guard' and t.tgenabled = 'A'
$$;

-- Each table that the guard was put on.
--   shard_by  null if the column is gone
--   stored    the vnode is the column ringside_vnode, not ringside.vnode(shard_by::text)
--   guarded   every change of a row, in any partition, is checked, and noted by the present primary key. A partition
--             that was made later has no trigger for TRUNCATE: like DROP and DETACH, that shows in its file only.
--   indexed   it has a valid index on the vnode and the primary key. Unless stored, it needs one only during a move.
create or replace view ringside.sharded_table as
select g.tbl, s.shard_by, g.stored,
	s.shard_by is not null and (g.stored or ringside.unfit_column(g.tbl, s.shard_by) is null)
		and exists (select from ringside.primary_key(g.tbl))
		and exists (select from pg_catalog.pg_trigger t
			where t.tgrelid = g.tbl and t.tgname = 'ringside_guard_truncate' and t.tgenabled = 'A')
		and not exists (select from ringside.table_tree(g.tbl) p(rel) where not exists (
			select from ringside.row_guard(p.rel) r where r.paired or not r.split)) as guarded,
	exists (select from ringside.vnode_indexes(g.tbl) i
		where i.fits and case when g.stored then i.shard_by is null else i.shard_by = s.shard_by end) as indexed
from (
	select t.tgrelid::regclass as tbl, f.computed, t.tgargs,
		not f.computed and exists (select from pg_catalog.pg_attribute a
			where a.attrelid = t.tgrelid and a.attname = 'ringside_vnode') as stored
	from pg_catalog.pg_trigger t
	join pg_catalog.pg_class c on c.oid = t.tgrelid and c.relpersistence <> 't'
	join pg_catalog.pg_proc p on p.oid = t.tgfoid and p.proname = 'guard'
	join pg_catalog.pg_namespace n on n.oid = p.pronamespace and n.nspname = 'ringside'
	cross join lateral (select pg_catalog.substr(t.tgargs, 1, 1) = pg_catalog.decode('00', 'hex')) as f(computed)
	where t.tgname = 'ringside_guard' and t.tgparentid = 0
) g
cross join lateral (select case when g.computed
	then ringside.shard_column(g.tbl, pg_catalog.convert_from(
		pg_catalog.btrim(g.tgargs, pg_catalog.decode('00', 'hex')), pg_catalog.getdatabaseencoding()))
	else ringside.stored_from(g.tbl) end) as s(shard_by);
-- The owners of tables read it through ringside.attach. It shows nothing that the system catalogs do not.
grant select on ringside.sharded_table to public;

-- note_shard_columns() brings shard_column_number in line with the guards. It writes only what the system catalogs say,
-- so the owner of any table may have it run.
create or replace function ringside.note_shard_columns() returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp set jit = off as $$
begin
	delete from ringside.shard_column_number where guard in (
		select n.guard from ringside.shard_column_number n
		where not exists (select from pg_trigger g where g.oid = n.guard) for update skip locked);
	insert into ringside.shard_column_number
	select * from (
		select g.oid, g.tgrelid, a.attnum from ringside.sharded_table s
		join pg_trigger g on g.tgrelid = s.tbl and g.tgname = 'ringside_guard'
		join pg_attribute a on a.attrelid = s.tbl and a.attname = s.shard_by
		where not s.stored
		except select * from ringside.shard_column_number) changed order by 1
	on conflict (guard) do update set tbl = excluded.tbl, attnum = excluded.attnum;
end $$;
grant execute on function ringside.note_shard_columns() to public; -- default privileges may withhold this
