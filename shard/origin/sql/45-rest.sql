-- A shard is at rest while no part of a move is open on it. A transaction of the SQL port can then prove its ownership
-- once, by a fence. sidecar/pgwire/internal/rest has the sidecar's half.
--
-- The fence is a lock on the view ringside.rest, and then a lookup of the index ringside.rests_DIGEST. The digest says
-- which shard keys the shard owns. The rest ends by a rename of the index, which waits for no such lock, and ownership
-- changes only when no transaction has the lock any more. Triggers see to both, so they bind the movers of all builds.
--
-- The name is that of an index because a new function would end all cached results, and a rename of a table would wait
-- for backups. These functions run as their caller and keep its search path, as those of 14-attach.sql do.

-- rest_indexes() lists the indexes that are named rests_DIGEST or rests_not, the valid one first. An interrupted
-- REINDEX CONCURRENTLY leaves an invalid copy whose name goes on with _ccnew or _ccold, and which a release may have
-- renamed in place of the original.
create or replace function ringside.rest_indexes() returns setof pg_catalog.regclass
language sql volatile set search_path = pg_catalog, pg_temp as $$
	select c.oid::regclass from pg_index x join pg_class c on c.oid = x.indexrelid
	where x.indrelid = to_regclass('ringside.owner_digest') and c.relname ~ '^rests_(not|[0-9a-f]{32})$'
	order by x.indisvalid desc, c.oid
$$;

-- rest_index() is the index that bears the name: rests_DIGEST at rest, and otherwise rests_not. It is null
-- before the first rest.
create or replace function ringside.rest_index() returns pg_catalog.regclass
language sql volatile set search_path = pg_catalog, pg_temp as $$
	select i.idx from ringside.rest_indexes() i(idx) limit 1
$$;

-- name_rest(name) renames that index, unless it has the name. A copy that has got such a name too loses it, by a
-- rename, since dropping it would wait for every reader of the table.
create or replace function ringside.name_rest(wanted pg_catalog.text) returns void
language plpgsql volatile as $$
declare
	leftover pg_catalog.regclass;
begin
	for leftover in select i.idx from ringside.rest_indexes() i(idx) offset 1 loop
		execute pg_catalog.format('alter index if exists %s rename to rests_not_ccold%s',
			leftover, leftover::pg_catalog.oid);
	end loop;
	if pg_catalog.to_regclass(pg_catalog.concat('ringside.', wanted)) is null and ringside.rest_index() is not null then
		execute pg_catalog.format('alter index if exists %s rename to %I', ringside.rest_index(), wanted);
	end if;
end $$;

-- rest_name() is the name for what the shard owns, or null if it cannot rest. The digest covers the bitmap of its
-- vnodes, and each shard key whose owner differs from its vnode's. Parts often follow each other, hence the pause. An
-- old snapshot could hide one.
create or replace function ringside.rest_name() returns pg_catalog.text
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	vnodes varbit;
	overridden int;
begin
	if ringside.has_snapshot() or exists (select from ringside.part p where p.state <> 'gone'
		or p.changed_at between clock_timestamp() - interval '1 second' and clock_timestamp()) then
		return null;
	end if;
	perform ringside.summarize();
	select s.plain into vnodes from ringside.owner_summary s
	where not exists (select from ringside.owner_changed) and not exists (select from ringside.owner_moving)
		and not exists (select from ringside.override k where k.state not in ('owned', 'moved') or k.move_id is not null);
	for overridden in
		select o.vnode from ringside.owner o where o.state = 'owned' and o.vnode in (select k.vnode from ringside.override k)
	loop
		vnodes := set_bit(vnodes, overridden, 1);
	end loop;
	return 'rests_' || left(encode(sha256(varbit_send(vnodes) || coalesce((
		select string_agg(u.key || decode('00', 'hex'), '' order by u.key)
		from ringside.override k cross join lateral convert_to(k.shard_key, 'UTF8') u(key)
		where (k.state = 'owned') <> (get_bit(vnodes, k.vnode) = 1)), '')), 'hex'), 32);
end $$;

-- begin_rest() returns the name under which the shard rests, or null. It lets the rest begin if it can, and corrects a
-- name that a restore has brought. The locks keep movers out between the reading and the rename's commit.
create or replace function ringside.begin_rest() returns pg_catalog.text
language plpgsql volatile as $$
declare
	wanted pg_catalog.text := ringside.rest_name();
begin
	if wanted is not null and pg_catalog.to_regclass(pg_catalog.concat('ringside.', wanted)) is null then
		lock table ringside.part, ringside.owner, ringside.override in share row exclusive mode nowait;
		if ringside.rest_index() is null then
			perform ringside.prepare_rest();
		end if;
		wanted := ringside.rest_name();
		perform ringside.name_rest(coalesce(wanted, 'rests_not'));
	end if;
	return wanted;
exception when lock_not_available then
	return null;
end $$;

-- hold_rest(name) takes the fence and returns true, or returns false. It is for a transaction that must not fail. It
-- takes no lock once the rest has ended, so that it holds up no move in vain.
create or replace function ringside.hold_rest(rest pg_catalog.text) returns pg_catalog.bool
language plpgsql volatile as $$
begin
	if pg_catalog.to_regclass(rest) is null then
		return false;
	end if;
	perform from ringside.rest;
	return pg_catalog.to_regclass(rest) is not null;
end $$;

-- rest_holder() names another transaction that may have the fence, or that is renaming the index; null: there is none.
-- The latter counts because a session that takes the lock hears of a rename only after its commit is complete.
create or replace function ringside.rest_holder() returns pg_catalog.text
language sql volatile set search_path = pg_catalog, pg_temp as $$
	select coalesce('process ' || l.pid, 'a prepared transaction') from pg_locks l
	where l.granted and l.pid is distinct from pg_backend_pid()
		and l.database = (select d.oid from pg_database d where d.datname = current_database())
		and (l.relation = to_regclass('ringside.rest')
			or l.mode = 'ShareUpdateExclusiveLock' and l.relation in (
				select x.indexrelid from pg_index x where x.indrelid = to_regclass('ringside.owner_digest')))
	limit 1
$$;

-- await_rest_holders() raises 55P03, after which every mover repeats its step, unless no transaction has the fence and
-- none can get it. If this transaction has ended the rest, the others still see the old name. It must then keep them
-- out by a lock, for which it queues only briefly. That happens in a repair, but not in a move.
create or replace function ringside.await_rest_holders() returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp set lock_timeout = '100ms' as $$
declare
	holder text;
	-- An old snapshot may show a name that has gone since, hence to_regclass.
	open_fence regclass := (
		select to_regclass('ringside.' || c.relname) from pg_class c
		where c.relname ~ '^rests_[0-9a-f]{32}$' and c.relnamespace = 'ringside'::regnamespace order by 1 limit 1);
begin
	if open_fence is not null then
		raise exception 'transactions can still rely on what the shard owns, since % exists', open_fence
			using errcode = '55P03', hint = 'Drop it, or give it another name.';
	end if;
	if exists (select from pg_locks l join pg_index x on x.indexrelid = l.relation
		where l.pid = pg_backend_pid() and x.indrelid = to_regclass('ringside.owner_digest')
			and l.mode = 'ShareUpdateExclusiveLock') then
		begin
			lock table ringside.rest in access exclusive mode;
			return;
		exception when lock_not_available then
			holder := coalesce(ringside.rest_holder(), 'it has ended since');
		end;
	else
		holder := ringside.rest_holder();
	end if;
	if holder is not null then
		raise exception 'an open transaction (%) relies on what the shard owns', holder
			using errcode = '55P03', hint = 'Let it finish, or end it.';
	end if;
end $$;

-- end_rest() is the function of the triggers. Every mover inserts its part in a transaction of its own, and changes
-- owners in a later one. A part that is cancelled before that changes no row, and so waits for nobody.
create or replace function ringside.end_rest() returns trigger
language plpgsql volatile as $$
begin
	if tg_table_name operator(pg_catalog.=) 'part' then
		perform ringside.name_rest('rests_not');
	elsif exists (select from changed) then
		perform ringside.name_rest('rests_not');
		perform ringside.await_rest_holders();
	end if;
	return null;
end $$;

-- prepare_rest() makes the index and the triggers. The first rest calls it, since an upgrade must wait for no mover.
create or replace function ringside.prepare_rest() returns void
language plpgsql volatile as $$
declare
	tbl pg_catalog.text;
	event pg_catalog.text;
begin
	lock table ringside.owner_digest in share mode nowait;
	create index rests_not on ringside.owner_digest (one) where false;
	create or replace trigger end_rest after insert on ringside.part
		for each statement execute function ringside.end_rest();
	alter table ringside.part enable always trigger end_rest;
	foreach tbl in array array['owner', 'override'] loop
		foreach event in array array['insert', 'update', 'delete'] loop
			execute pg_catalog.format('create or replace trigger end_rest_on_%2$s after %2$s on ringside.%1$I
				referencing %3$s table as changed for each statement execute function ringside.end_rest()',
				tbl, event, case event when 'delete' then 'old' else 'new' end);
			execute pg_catalog.format('alter table ringside.%I enable always trigger end_rest_on_%s', tbl, event);
		end loop;
	end loop;
end $$;

-- The view is never replaced, since open transactions of clients have locks on it.
do $$
begin
	if to_regclass('ringside.rest') is null then
		create view ringside.rest as select;
		grant select on ringside.rest to public;
	end if;
end $$;

-- Default privileges may withhold this.
grant execute on function ringside.hold_rest(text) to public;
