-- The checks that the SQL endpoint sends with its clients' statements (endpoint.go). The guard sees only rows that are
-- changed: on a former owner a query would return old rows or none, and an UPDATE would change nothing, without error.
--
-- They run as ringside's role, since a client's role has no rights on these tables. They take no advisory or row lock
-- and write nothing, and read in the snapshot of their statement: under REPEATABLE READ that of the client's rows.

-- plain_vnode lists the vnodes for whose keys serves_key need not be called, which would cost twice as much as
-- this lookup. It is never replaced, since every open transaction of a client has a lock on it.
do $$
begin
	if to_regclass('ringside.plain_vnode') is null then
		create view ringside.plain_vnode as
		select o.vnode from ringside.owner o where o.state = 'owned' and o.move_id is null and not o.overrides;
		grant select on ringside.plain_vnode to public;
	end if;
end $$;

-- serves_key(vnode, key) raises RS002 or RS004 unless this shard may be read for a shard key, which is given in UTF-8.
create or replace function ringside.serves_key(vnode int, key bytea) returns void
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
declare
	own record;
begin
	select 'shard key ' || left(k.shard_key, 100) as what, k.state, k.moved_to into own
	from ringside.key_ownership k where k.vnode = serves_key.vnode and convert_to(k.shard_key, 'UTF8') = key;
	if not found then
		select 'vnode ' || v.n as what, o.state, o.moved_to into own
		from (select serves_key.vnode) v(n) left join ringside.ownership o on o.vnode = v.n;
	end if;
	if own.state is null or own.state not in ('owned', 'frozen') then
		perform ringside.refuse(own.what, own.state, own.moved_to);
	end if;
end $$;

-- serves_keys(vnodes, keys) is serves_key for each pair. For a few keys the server would plan it anew at each call.
create or replace function ringside.serves_keys(vnodes int[], keys bytea[]) returns void
language plpgsql stable security definer set search_path = pg_catalog, pg_temp
	set plan_cache_mode = force_generic_plan as $$
begin
	perform ringside.serves_key(k.vnode, k.key) from unnest(vnodes, keys) k(vnode, key)
	where (select true from ringside.plain_vnode p where p.vnode = k.vnode) is null;
end $$;

-- serves_all() is serves_key for every shard key. It avoids reading all of ringside.owner, by the summary and by the
-- index owner_away, which comes later (endpointsetup.go). No row of that table is ever deleted, so a summary
-- with every bit set shows that no vnode lacks its row, even when the summary is void.
create or replace function ringside.serves_all() returns void
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
declare
	complete boolean;
	changed boolean;
	away record;
begin
	select bit_count(s.plain) = 65536, exists (select from ringside.owner_changed) into complete, changed
	from ringside.owner_summary s;
	if complete and not changed then
		return;
	end if;
	select * into away from (
		select 'a part of the rows' as what, p.state, p.peer as moved_to
		from ringside.part p where p.side = 'source' and p.state in ('closed', 'moved')
		union all (
			select 'vnode ' || o.vnode, o.state, o.moved_to from ringside.owner o
			where o.state <> 'owned' and coalesce((select p.state from ringside.part p where p.id = o.move_id), o.state)
				not in ('owned', 'frozen')
			order by o.vnode)
		union all
		select 'shard key ' || left(k.shard_key, 100), k.state, k.moved_to
		from ringside.key_ownership k where k.state not in ('owned', 'frozen')
	) a limit 1;
	if found then
		perform ringside.refuse(away.what, away.state, away.moved_to);
	elsif complete is not true and not exists (select from ringside.owner_summary s
		where bit_count(s.plain | (select bit_or(m.vnodes) from ringside.owner_moving m)) = 65536) then
		if (select count(*) from ringside.owner) < 65536 then
			perform ringside.refuse('a part of the rows', null, null);
		end if;
	end if;
end $$;

-- served_since(milliseconds) raises RS002 if rows may have left this shard and come back within that time. The checks
-- above pass before and after a statement that has seen neither:
--   1. the first check passes, and the statement waits for a lock
--   2. the vnode moves away, and its rows are deleted here
--   3. the statement takes its snapshot, and runs for long
--   4. the vnode moves back, and the second check passes
create or replace function ringside.served_since(milliseconds bigint) returns void
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
	if exists (
		select from ringside.part gave join ringside.part took on took.changed_at >= gave.changed_at
		where gave.side = 'source' and gave.state in ('moved', 'gone')
			and took.side = 'destination' and took.state in ('owned', 'gone')
			and gave.changed_at >= clock_timestamp() - milliseconds * interval '1 millisecond') then
		raise exception 'rows have moved from this shard and to it while the statement ran'
			using errcode = 'RS002', detail = '', hint = 'Try again.';
	end if;
end $$;

-- serves_epoch(epoch) raises RS001, as ringside.fence does, if this shard's view has a later epoch.
create or replace function ringside.serves_epoch(epoch bigint) returns void
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
declare
	seen record;
begin
	select v.epoch, v.phase, v.previous into seen from ringside.view v where v.epoch > serves_epoch.epoch;
	if found then
		raise exception 'the shard is at view %/%, after epoch %', seen.epoch, seen.phase, serves_epoch.epoch
			using errcode = 'RS001', detail = seen.epoch || '/' || seen.phase || '/' || seen.previous;
	end if;
end $$;

-- guard_now() fires the deferred guards, and makes those that exist immediate for the rest of the transaction. The
-- server refuses to alter or truncate a table that has pending trigger events. SET CONSTRAINTS finds a name in one
-- schema, which the caller must be allowed to use; the caller cannot name a table of any other.
create or replace function ringside.guard_now() returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	namespace name;
begin
	for namespace in
		select distinct n.nspname from pg_constraint c join pg_namespace n on n.oid = c.connamespace
		where c.conname = 'ringside_guard_deferred' and c.contype = 't' and has_schema_privilege(n.oid, 'usage')
	loop
		begin
			execute format('set constraints %I.ringside_guard_deferred immediate', namespace);
		exception when undefined_object or invalid_schema_name then
			null; -- dropped since the transaction's snapshot
		end;
	end loop;
end $$;

-- guard_passes() says that the deferred guards would pass now, so that the rows which the transaction has changed are
-- still this shard's. The subtransaction is rolled back: the guards stay pending, and their locks hold up no move.
create or replace function ringside.guard_passes() returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	perform ringside.guard_now();
	raise sqlstate 'RS104';
exception when sqlstate 'RS104' then
	return true;
when sqlstate 'RS002' or sqlstate 'RS003' or sqlstate 'RS004' or serialization_failure then
	return false;
end $$;

-- Default privileges may withhold this. Only a role with USAGE on the schema can name the functions.
grant execute on function ringside.serves_key(int, bytea), ringside.serves_keys(int[], bytea[]), ringside.serves_all(),
	ringside.served_since(bigint), ringside.serves_epoch(bigint), ringside.guard_now(), ringside.guard_passes()
	to public;
