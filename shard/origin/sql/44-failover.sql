-- What tells sidecars that a shard may have lost WAL (sidecar/internal/failover).

-- The incarnation (31-restore.sql) in which the home shard's sequences were last known to be beyond every id in the
-- cluster; at most one row. The table is unlogged, so PostgreSQL empties it in every recovery, and a dump gives it
-- another OID. If neither has happened, the server was stopped cleanly, and its sequences may need no raise.
create unlogged table if not exists ringside.sequence_check (
	one         boolean primary key default true check (one),
	token       uuid not null default gen_random_uuid(), -- tells a sidecar that no crash has come during its scan
	raised      oid,                                     -- the OID of this table then
	incarnation text
);

-- On the other shards: high-water marks of the home shard's sequences, which outlive its loss of WAL.
create table if not exists ringside.id_mark (
	sequence text,
	at       timestamptz default now(),
	value    bigint,
	primary key (sequence, at, value)
);

-- The timeline on which sidecars have last found the server; one row.
create table if not exists ringside.wal_timeline (
	one        boolean primary key default true check (one),
	timeline   bigint not null,
	changed_at timestamptz,                   -- when they found it new; an operator clears this to end the report
	lost       boolean not null default false -- it lacks WAL that a sidecar had seen, and no standby was synchronous
);

create or replace function ringside.sequences_raised() returns boolean
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	-- A role that cannot record a check would never get an id again after a restart.
	return exists (select from ringside.sequence_check c where c.raised = c.tableoid
		and (c.incarnation = ringside.incarnation_id() or not has_table_privilege(c.tableoid, 'update')));
end $$;

-- failover_state() is origin.FailoverState. It is part of each poll, which it must not fail: what needs a function
-- that the server withholds (internal/pgcatalog/withheld.go) is null, and the rest is still told.
create or replace function ringside.failover_state() returns json
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	synchronous boolean := current_setting('synchronous_standby_names') <> '';
	waiter text;
	awaited text;
	senders text[];
	recorded record;
	timeline bigint;
	flushed numeric;
	recovered numeric;
begin
	if pg_is_in_recovery() then
		return '{}';
	end if;
	if synchronous then
		begin
			-- A role sees the waits of only its own sessions, but the names of all.
			select min(a.query_start) into waiter from pg_stat_get_activity(null) a where a.wait_event = 'SyncRep';
			select array_agg(a.application_name) into senders
			from pg_stat_get_activity(null) a where a.pid in (select s.pid from pg_stat_get_wal_senders() s);
			if current_setting('synchronous_commit') not in ('off', 'local') then
				awaited := current_setting('synchronous_standby_names');
			end if;
		exception when insufficient_privilege or object_not_in_prerequisite_state or feature_not_supported
			or undefined_function then
			null;
		end;
	end if;
	begin
		timeline := ('x' || left(pg_walfile_name('0/1'), 8))::bit(32)::bigint;
		-- Both or neither: sidecars compare the two, and would take a missing one for lost WAL.
		select pg_current_wal_flush_lsn() - '0/0', coalesce(pg_last_wal_replay_lsn(), pg_current_wal_flush_lsn()) - '0/0'
		into flushed, recovered;
	exception when insufficient_privilege or object_not_in_prerequisite_state or feature_not_supported
		or undefined_function then
		null;
	end;
	select * into recorded from ringside.wal_timeline;
	return json_build_object(
		'timeline', timeline, 'flushed', flushed, 'recovered', recovered,
		'synchronous', synchronous, 'waiter', waiter, 'awaited', awaited, 'senders', senders,
		'sequences_behind', not ringside.sequences_raised(),
		'recorded', recorded.timeline, 'changed_at', extract(epoch from recorded.changed_at)::bigint,
		'lost', recorded.lost, 'incarnation', ringside.incarnation_id());
exception when insufficient_privilege then
	return '{}';
end $$;

insert into ringside.sequence_check (raised, incarnation)
select 'ringside.sequence_check'::regclass, ringside.incarnation_id()
where not exists (select from ringside.wal_timeline) on conflict do nothing;
insert into ringside.wal_timeline (timeline)
values (coalesce((ringside.failover_state()->>'timeline')::bigint, 0)) on conflict do nothing;

-- A sidecar may have another role than the one that upgrades the schema.
grant select on ringside.sequence_check, ringside.wal_timeline to public;
grant execute on function ringside.sequences_raised(), ringside.failover_state() to public;
