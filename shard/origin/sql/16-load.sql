-- Bulk loads by COPY through the SQL endpoint (bulkload.go).
--
-- The guard costs a load many times what storing the rows does. So a transaction may have it skip one table, by the
-- local setting ringside.loading, in exchange for one check at commit. That check trusts no sidecar: it looks for rows
-- of this transaction that the shard does not own, in the table's vnode index or else in the whole table. Like the
-- deferred guard it takes its locks only then, so a load holds up no move.
--
-- All but fence_load run as the client's role, since planning a query of a table may run functions of its owner.

-- A row of this table queues the check. None is ever committed.
do $$
begin
	if to_regclass('ringside.load') is null then
		create unlogged table ringside.load (
			tbl regclass not null,
			shard_by name not null,
			stored boolean not null,
			id uuid primary key default pg_catalog.gen_random_uuid() -- loads of one table must not wait for each other
		);
		grant insert on ringside.load to public;
	end if;
end $$;

-- at_rest() says that no rows are being moved to or from this shard.
create or replace function ringside.at_rest() returns boolean
language sql volatile security definer set search_path = pg_catalog, pg_temp as $$
	select not exists (select from ringside.part p where p.state not in ('', 'gone'))
$$;

-- begin_load(table) lets the guard skip a sharded table until the transaction's deferred triggers fire. It returns
-- false, and changes nothing, where check_load would fail or be slow. It needs READ COMMITTED for the same reason as
-- ringside.fence.
create or replace function ringside.begin_load(tbl regclass) returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp set jit = off as $$
declare
	root regclass;
	t record;
begin
	begin
		root := ringside.guard_root(tbl);
		if current_setting('ringside.loading', true) = root::oid::text then
			return true;
		end if;
		select s.shard_by, s.stored, s.indexed into t from ringside.sharded_table s
		where s.tbl = root and s.guarded and (s.indexed or not s.stored);
		if not found or ringside.has_snapshot() or not ringside.at_rest() or exists (
			select from ringside.table_tree(root) p(rel) join pg_class c on c.oid = p.rel
			where c.relkind = 'f' or row_security_active(c.oid)
				or not has_table_privilege(c.oid, 'select') or not has_schema_privilege(c.relnamespace, 'usage')) then
			return false;
		end if;
		-- Reading a larger table could take much longer than guarding the load. A shard that owns everything reads none.
		if not t.indexed and (select sum(pg_relation_size(p.rel)) from ringside.table_tree(root) p(rel)) > 128 << 20 then
			if (select count(*) from ringside.plain_vnode) < 65536 then
				return false;
			end if;
		end if;
	exception when insufficient_privilege then
		return false; -- default privileges have withheld one of these functions
	end;
	set constraints ringside.ringside_guard_deferred deferred;
	insert into ringside.load values (root, t.shard_by, t.stored);
	perform set_config('ringside.loading', root::oid::text, true);
	perform set_config('ringside.load_open', 'on', true);
	return true;
end $$;

-- fence_load() takes the locks of every writer, and then fails if a move is under way, whose mover may have passed
-- the rows without being told of them. A move that begins later waits for this transaction before it copies. One that
-- is over has left the rows in vnodes that check_load looks at:
--   1. the load begins, and inserts a row
--   2. the row's vnode moves away, and is cleaned up; the mover never sees the row
--   3. the load finds no move under way, but its row in a vnode that is not owned
create or replace function ringside.fence_load() returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	delete from ringside.load;
	perform pg_advisory_xact_lock_shared(x'52530001'::int, 0);
	perform pg_advisory_xact_lock_shared(x'52530002'::int, n) from generate_series(0, 63) n;
	if ringside.has_snapshot() or not ringside.at_rest() then
		raise exception 'rows have begun to move between shards during the load'
			using errcode = 'RS003', detail = '', hint = 'Try again.';
	end if;
end $$;

-- check_load() ends a load, and raises RS002 if it has left a row that the shard does not own. It reads only the
-- partitions that the transaction has locked for writing. A row counts as the transaction's own unless it is older.
create or replace function ringside.check_load() returns trigger
language plpgsql volatile set search_path = pg_catalog, pg_temp
	set row_security = off set enable_seqscan = off set jit = off set max_parallel_workers_per_gather = 0 as $$
declare
	vnode text := case when new.stored then 't.ringside_vnode' else format('ringside.vnode(t.%I::text)', new.shard_by) end;
	doubtful int[];
	leaf regclass;
	scans boolean := not exists (select from ringside.sharded_table s where s.tbl = new.tbl and s.indexed);
begin
	perform set_config('ringside.loading', '', true);
	perform set_config('ringside.load_open', '', true);
	perform ringside.fence_load();
	doubtful := array(select n from generate_series(0, 65535) n
		where not exists (select from ringside.plain_vnode p where p.vnode = n));
	if scans then
		if doubtful = '{}' and exists (select from pg_attribute a
			where a.attrelid = new.tbl and a.attname = new.shard_by and a.attnotnull) then
			return null;
		end if;
		perform set_config('enable_seqscan', 'on', true); -- until this function returns
	end if;
	for leaf in
		select c.oid from ringside.table_tree(new.tbl) p(rel) join pg_class c on c.oid = p.rel and c.relkind = 'r'
		where c.oid in (select l.relation from pg_locks l where l.pid = pg_backend_pid() and l.mode = 'RowExclusiveLock')
	loop
		if scans then
			execute format('select count(ringside.serves_key(k.vnode, convert_to(k.key, ''UTF8''))::text) from (
				select ringside.vnode(d.key), d.key
				from (select distinct t.%I::text collate "C" from only %s t where age(t.xmin) <= 0) d(key) offset 0
			) k(vnode, key) where k.vnode is null or k.vnode in (select unnest($1))', new.shard_by, leaf) using doubtful;
			continue;
		end if;
		-- The subquery keeps the planner from estimating each of thousands of vnodes.
		execute format('select count(ringside.serves_key(k.vnode, convert_to(k.key, ''UTF8''))::text) from (
			select %1$s, t.%2$I::text from only %3$s t where %1$s = any ((select $1)::int[]) and age(t.xmin) <= 0
			union
			select null, null from only %3$s t where %1$s is null and age(t.xmin) <= 0) k(vnode, key)',
			vnode, new.shard_by, leaf) using doubtful;
	end loop;
	return null;
end $$;

-- The trigger has the deferred guard's name, so that guard_now fires it too.
do $$
begin
	if not exists (select from pg_catalog.pg_trigger t where t.tgrelid = 'ringside.load'::regclass) then
		create constraint trigger ringside_guard_deferred after insert on ringside.load
			deferrable initially deferred for each row execute function ringside.check_load();
		alter table ringside.load enable always trigger ringside_guard_deferred;
	end if;
end $$;

-- Default privileges may withhold this.
grant execute on function ringside.at_rest(), ringside.begin_load(regclass), ringside.fence_load() to public;
