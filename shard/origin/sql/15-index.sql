-- Building the vnode index without blocking writes. CREATE INDEX CONCURRENTLY cannot run in a function, so package
-- mover runs the statements that these functions give.

-- index_column(table, column) is the shard_by of a table's index in vnode_indexes.
create or replace function ringside.index_column(tbl regclass, shard_by name) returns name
language sql stable as $$
	select case when not ringside.has_column(tbl, 'ringside_vnode') then shard_by end
$$;

-- has_index(table, column) says that a table has the vnode index, and that this is not part of a parent's index.
create or replace function ringside.has_index(tbl regclass, shard_by name) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select exists (
		select from ringside.vnode_indexes(tbl) i join pg_class c on c.oid = i.idx
		where i.fits and not c.relispartition
			and i.shard_by is not distinct from ringside.index_column(tbl, has_index.shard_by))
$$;

-- unindexed(table, column) lists the tables on which the index is still to be built: the table, or its partitions.
create or replace function ringside.unindexed(tbl regclass, shard_by name) returns setof regclass
language sql stable set search_path = pg_catalog, pg_temp as $$
	select p.rel from ringside.table_tree(tbl) p(rel) join pg_class c on c.oid = p.rel
	where c.relkind = 'r' and not ringside.has_index(tbl, shard_by) and not ringside.has_index(p.rel, shard_by)
$$;

-- index_definition(table, column) is what follows CREATE INDEX: a free name, the table and the columns.
create or replace function ringside.index_definition(tbl regclass, shard_by name) returns text
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	c pg_class := (select x from pg_class x where x.oid = tbl);
	stem text := c.relname;
	n int := 0;
	idx text;
begin
	while octet_length(stem) > 44 loop -- a name has 63 bytes
		stem := left(stem, -1);
	end loop;
	loop
		idx := concat(stem, '_ringside_idx', nullif(n, 0));
		exit when not exists (select from pg_class x where x.relnamespace = c.relnamespace and x.relname = idx::name);
		n := n + 1;
	end loop;
	return format('%I on %s (%s, %s)', idx, tbl,
		case when ringside.index_column(tbl, shard_by) is null then 'ringside_vnode'
			else format('ringside.vnode(%I::text)', shard_by) end,
		ringside.index_key(tbl));
end $$;

-- index_parent(table, column) makes the index of a partitioned table out of those of its partitions, which CREATE
-- INDEX attaches. The caller has locked the table. If a partition has come that lacks the index it does nothing, since
-- that index would be built under the lock.
create or replace function ringside.index_parent(tbl regclass, shard_by name) returns void
language plpgsql volatile as $$
begin
	if not ringside.has_index(tbl, shard_by) and not exists (select from ringside.unindexed(tbl, shard_by)) then
		execute 'create index ' || ringside.index_definition(tbl, shard_by);
	end if;
end $$;

-- stale_indexes(table, column) lists ringside's indexes that serve no more: an invalid one that an interrupted build
-- has left, and one for another primary key or column.
create or replace function ringside.stale_indexes(tbl regclass, shard_by name)
returns table (idx regclass, valid boolean, partitioned boolean)
language sql stable set search_path = pg_catalog, pg_temp as $$
	select i.idx, x.indisvalid, c.relkind = 'I'
	from ringside.table_tree(tbl) p(rel) cross join lateral ringside.vnode_indexes(p.rel) i
	join pg_class c on c.oid = i.idx join pg_index x on x.indexrelid = i.idx
	where i.own and not c.relispartition
		and not (i.fits and i.shard_by is not distinct from ringside.index_column(tbl, stale_indexes.shard_by))
$$;
