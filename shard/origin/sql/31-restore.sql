-- Restores (incarnation.go). Nothing in a database tells a restart from the start of an older copy of its files, so
-- rows that were cached from one incarnation of the database are served for the next only if a cache server shows that
-- there was none in between (sidecar/internal/cleanrestart).

-- The incarnation for which the cache was flushed; at most one row. Unlogged, so that the row is also gone after a
-- crash that the postmaster survives, and so that writing it waits for no standby.
create unlogged table if not exists ringside.incarnation (
	one        boolean primary key default true check (one),
	id         text not null,
	valid_from bigint,                                         -- the epoch of the flush; null until it is committed
	token      uuid not null default gen_random_uuid(),        -- differs after a crash, when id does not
	claimed_at timestamptz not null default clock_timestamp()  -- when a sidecar last began to flush
);

-- incarnation_id changes when the server starts, and when the database is copied or loaded from a dump.
create or replace function ringside.incarnation_id() returns text
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	return concat_ws(' ', extract(epoch from pg_postmaster_start_time()), pg_relation_filepath('ringside.incarnation'));
end $$;

-- cache_valid_from returns the first epoch whose cached rows are all of this incarnation, or null if there is none yet.
create or replace function ringside.cache_valid_from() returns bigint
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	if pg_is_in_recovery() then -- a standby cannot read an unlogged table
		return null;
	end if;
	return (select valid_from from ringside.incarnation where id = ringside.incarnation_id());
end $$;

-- Default privileges may withhold this.
grant execute on function ringside.incarnation_id(), ringside.cache_valid_from() to public;

-- An upgrade keeps the cache if the view has changed since the server started, and the schema was installed here,
-- in one transaction with its first version. Otherwise this may be a restored backup.
insert into ringside.incarnation (id, valid_from)
select ringside.incarnation_id(), 0 from ringside.view
where changed_at > pg_catalog.pg_postmaster_start_time() and (select max(version) from ringside.schema_version) < 15
	and exists (select from ringside.schema_version s, pg_catalog.pg_type t
		where t.oid = 'ringside.schema_version'::pg_catalog.regtype and t.xmin = s.xmin)
on conflict do nothing;

-- On the home shard: the names of restore points. Recovery stops at the first point of a name, so each is used once.
create table if not exists ringside.restore_point (
	name text primary key,
	at   timestamptz not null default clock_timestamp()
);
