-- The barrier between commits on several shards and the snapshots of readers (sidecar/pgwire/internal/txn/barrier.go).
--
-- It is two advisory locks. A branch of a commit holds key 1 shared until it ends, also while it is prepared. A reader
-- holds key 0 shared, for its session, so that it can give the lock up in the middle of a transaction. Each side takes
-- the other's key exclusively for a moment, and so waits for the other side but not for its own.
--
-- Most readers take neither lock. They compare the commit stamp instead (internal/sql/exec/snapshots.go).

-- The commit stamp gets a random value whenever a branch passes the barrier. It is a sequence because a change of that
-- shows at once, and makes no other commit wait. Only setval touches it: nextval would change the client's lastval().
do $$
begin
	if to_regclass('ringside.commit_stamp') is null then
		create sequence ringside.commit_stamp minvalue -9223372036854775808 start 0 owned by ringside.decision.epoch;
		grant select on ringside.commit_stamp to public;
		perform setval('ringside.commit_stamp', uuid_hash_extended(gen_random_uuid(), 0));
	end if;
end $$;

-- quiet_stamp() returns the commit stamp and the server's start, as two binary values of 8 bytes, if all branches that
-- have passed the barrier up to that stamp have ended. Otherwise it returns null. It makes no commit wait.
create or replace function ringside.quiet_stamp() returns bytea
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	stamp bigint := pg_sequence_last_value('ringside.commit_stamp');
begin
	if pg_try_advisory_xact_lock(x'52530008'::int, 1) then
		raise sqlstate 'RS120'; -- releases that lock
	end if;
	return null;
exception when sqlstate 'RS120' then
	return int8send(stamp) || timestamptz_send(pg_postmaster_start_time());
end $$;

-- release_barrier() follows an error. A wait that is cancelled may have been granted its lock nonetheless.
create or replace function ringside.release_barrier() returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform case l.mode when 'ShareLock' then pg_advisory_unlock_shared(x'52530008'::int, 0)
		else pg_advisory_unlock(x'52530008'::int, 0) end
	from pg_locks l where l.pid = pg_backend_pid() and l.locktype = 'advisory'
		and (l.classid, l.objid, l.objsubid) = (x'52530008'::int::oid, 0::oid, 2::smallint);
end $$;

-- pass_barrier(wait) makes readers wait until the caller's transaction has ended. It returns false if readers have kept
-- it waiting for so many milliseconds, and null if the transaction has become read-only, and so cannot set the stamp.
create or replace function ringside.pass_barrier(wait int) returns boolean
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp set lock_timeout = 0 as $$
begin
	perform set_config('lock_timeout', wait::text, true);
	perform pg_advisory_lock(x'52530008'::int, 0), pg_advisory_xact_lock_shared(x'52530008'::int, 1),
		pg_advisory_unlock(x'52530008'::int, 0);
	perform setval('ringside.commit_stamp', uuid_hash_extended(gen_random_uuid(), 0));
	return true;
exception
	when read_only_sql_transaction then
		return null;
	when lock_not_available or deadlock_detected then
		perform ringside.release_barrier();
		return false;
	when query_canceled or others then
		perform ringside.release_barrier();
		raise;
end $$;

-- close_barrier(wait, idle_limit) keeps further commits out, and waits for those that have passed. It returns false,
-- and holds nothing, if a wait has taken so many milliseconds. It does so at once if a branch seems to have lost its
-- sidecar, so that other commits go on until that is resolved. idle_limit frees the barrier of a sidecar that stalls.
create or replace function ringside.close_barrier(wait int, idle_limit int) returns boolean
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp set lock_timeout = 0 as $$
begin
	if exists (select from pg_prepared_xact() p where p.gid ^@ 'ringside:'
		and p.prepared < clock_timestamp() - interval '1 second'
		and p.dbid = (select d.oid from pg_database d where d.datname = current_database())) then
		return false;
	end if;
	perform set_config('lock_timeout', wait::text, true);
	perform pg_advisory_lock_shared(x'52530008'::int, 0);
	begin
		perform pg_advisory_xact_lock(x'52530008'::int, 1);
		raise sqlstate 'RS120'; -- releases that lock
	exception when sqlstate 'RS120' then
	end;
	perform set_config('ringside.barrier', current_setting('idle_in_transaction_session_timeout'), true);
	perform set_config('idle_in_transaction_session_timeout', idle_limit::text, true);
	return true;
exception
	when lock_not_available or deadlock_detected then
		perform ringside.release_barrier();
		return false;
	when query_canceled or others then
		perform ringside.release_barrier();
		raise;
end $$;

-- open_barrier() undoes the close_barrier of this transaction, unless it is undone. It returns true.
create or replace function ringside.open_barrier() returns boolean
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	idle_limit text := current_setting('ringside.barrier', true);
begin
	if idle_limit <> '' then
		perform pg_advisory_unlock_shared(x'52530008'::int, 0), set_config('ringside.barrier', '', true);
		-- A value that equals the default must not count as set: the sidecar would carry it to other shards.
		if set_config('idle_in_transaction_session_timeout', null, true) <> idle_limit then
			perform set_config('idle_in_transaction_session_timeout', idle_limit, true);
		end if;
	end if;
	return true;
end $$;

-- await_branches(wait, stripes) returns null when the branches that are prepared now have ended, as far as they may have
-- changed rows in those stripes (origin.Stripes). After so many milliseconds it returns the stripes of those that are
-- left. It does so at once for a branch that has long been in doubt. It polls, because a wait for their lock would keep
-- all later commits out.
create or replace function ringside.await_branches(wait int, stripes bigint) returns bigint
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	began timestamptz := clock_timestamp();
	this_database oid := (select d.oid from pg_database d where d.datname = current_database());
	waited float8;
	branches text[];
	held bigint;
	oldest timestamptz;
begin
	loop
		select array_agg(p.gid), bit_or(s.changed), min(p.prepared) into branches, held, oldest
		from pg_prepared_xact() p
		cross join lateral (select coalesce(('x' || substring(p.gid from ':[0-9]+:([0-9a-f]{16})$'))::bit(64)::bigint, -1))
			s(changed)
		where p.dbid = this_database and p.gid ^@ 'ringside:' and (s.changed = -1 or s.changed & stripes <> 0)
			and (branches is null or p.gid = any (branches));
		waited := date_part('epoch', clock_timestamp() - began);
		exit when branches is null or waited * 1000 > wait or oldest < began - (wait + 5000) * interval '1 ms';
		perform pg_sleep(least(greatest(waited / 8, 0.0005), 0.05));
	end loop;
	return held;
end $$;

-- await_prepared(wait, stripes) is await_branches that fails if a branch is left.
drop function if exists ringside.await_prepared(int); -- before version 18
create or replace function ringside.await_prepared(wait int, stripes bigint) returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	if ringside.await_branches(wait, stripes) is not null then
		raise serialization_failure using
			message = format('could not serialize access: a commit on several shards has not ended within %s ms', wait),
			hint = 'Repeat the transaction. If this goes on, ringside status shows what is still prepared.';
	end if;
end $$;

-- Default privileges may withhold this.
grant execute on function ringside.release_barrier(), ringside.pass_barrier(int), ringside.close_barrier(int, int),
	ringside.open_barrier(), ringside.quiet_stamp(), ringside.await_branches(int, bigint),
	ringside.await_prepared(int, bigint) to public;
