-- The lease of the one sidecar that watches this shard's tables and follows its log (package cdc), and what that
-- sidecar reports to the others; at most one row. Unlogged, so that a renewal writes no log and waits for no standby,
-- and so that the lease is free after a crash or a promotion.
create unlogged table if not exists ringside.watcher (
	one        boolean primary key default true check (one),
	token      text not null,               -- of the holder's process
	sidecar    text not null,
	renewed_at timestamptz not null,
	expires_at timestamptz not null,
	sender     int not null default 0,      -- the walsender of the holder's stream: the lease lasts as long as it does
	yields_at  timestamptz,                 -- the holder does not follow: from then on, a sidecar that may can take over
	report     jsonb not null default '{}'
) with (fillfactor = 50);

-- claim_watch takes the lease if it is free, and says whether the caller has it. Every sidecar calls it with each poll
-- of the view, so it waits for no lock and writes nothing while another has the lease.
create or replace function ringside.claim_watch(claimant text, claimant_name text, follows boolean, lease interval)
returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
	t timestamptz := clock_timestamp();
begin
	if not exists (select from ringside.watcher) then
		insert into ringside.watcher (token, sidecar, renewed_at, expires_at, yields_at)
		values (claimant, claimant_name, t, t + lease, case when not follows then t end) on conflict do nothing;
		return found;
	end if;
	update ringside.watcher set token = claimant, sidecar = claimant_name, renewed_at = t, expires_at = t + lease,
		sender = 0, yields_at = case when not follows then t end
	where one = (
		select w.one from ringside.watcher w
		where w.token = claimant or follows and w.yields_at <= t or case w.sender
			when 0 then clock_timestamp() not between w.renewed_at and w.expires_at -- also if the clock was set back
			else not exists (select from pg_replication_slots s where s.active_pid = w.sender) end
		for update skip locked);
	return found;
end $$;

-- What the cached rows were read from, as of their last flush: the definition of each keyspace's table, and the
-- server's timeline. The watcher flushes where it finds another value, and stores that afterwards.
create table if not exists ringside.fingerprint (
	keyspace text primary key, -- '*': all keyspaces
	value    text not null
);
