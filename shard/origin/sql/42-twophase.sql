-- The commit of a transaction that has changed rows on several shards (twophase.go). One of those shards decides: its
-- branch adds a row to ringside.decision and commits as usual, after the other branches are prepared.
--
-- The row is added before any branch is prepared. So who finds a prepared branch learns the outcome by trying to add
-- the same row: the insert waits while the deciding branch is open, and succeeds only if that can never commit. An
-- abort therefore needs no row.

-- A row is deleted once all branches are committed and the cached copies of their rows are invalidated.
create table if not exists ringside.decision (
	id       uuid primary key,
	epoch    bigint not null, -- of a topology that has the shards of all branches
	branches jsonb not null,  -- origin.BranchChanges: the shards, and what each has changed of cached rows
	at       timestamptz not null default clock_timestamp()
) with (autovacuum_vacuum_threshold = 500, autovacuum_vacuum_scale_factor = 0, vacuum_truncate = off);

-- decide(epoch, branches) makes the caller's transaction a deciding branch, and returns the id. branches is JSON in
-- hexadecimal. The caller cannot choose the id, so it cannot decide for another transaction. Its commit must reach the
-- disk before any other branch commits.
create or replace function ringside.decide(epoch bigint, branches text) returns uuid
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	new_id uuid := gen_random_uuid();
begin
	if current_setting('synchronous_commit') = 'off' then
		perform set_config('synchronous_commit', 'on', true);
	end if;
	insert into ringside.decision (id, epoch, branches)
	values (new_id, decide.epoch, convert_from(decode(decide.branches, 'hex'), 'UTF8')::jsonb);
	return new_id;
end $$;

-- describe_branch(role, by_id) tells what the caller's transaction has done here, and whether role could prepare it.
--
-- A transaction also gets an id by locking a row or advancing a sequence. Its locks tell that from a change of rows,
-- but not from DDL, so by_id says that an id is enough. Only a superuser and the role that has prepared a transaction
-- can finish it, so ringside's role must be able to become that role. It must not become a superuser, who therefore
-- prepares in ringside's role, prepare_as.
drop function if exists ringside.describe_branch(name, boolean); -- before version 18 it had other columns
create or replace function ringside.describe_branch(preparer name, by_id boolean,
	out wrote boolean, out serializable boolean, out has_room boolean, out lacking_grant text, out prepare_as text)
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	serializable := current_setting('transaction_isolation') = 'serializable';
	wrote := pg_current_xact_id_if_assigned() is not null;
	if wrote and not by_id then
		wrote := exists (
			select from pg_locks l
			where l.pid = pg_backend_pid() and l.locktype = 'relation'
				and l.mode in ('RowExclusiveLock', 'AccessExclusiveLock')
				and not exists (select from pg_sequence s where s.seqrelid = l.relation));
	end if;
	if not wrote then
		return;
	end if;
	has_room := (select count(*) from pg_prepared_xact()) < current_setting('max_prepared_transactions')::int;
	if pg_has_role(preparer,
		case when current_setting('server_version_num')::int >= 160000 then 'set' else 'member' end) then
		return;
	elsif (select r.rolsuper from pg_roles r where r.rolname = preparer) then
		prepare_as := quote_ident(current_user);
	else
		lacking_grant := format('grant %I to %I', preparer, current_user);
	end if;
end $$;

-- kept_since(milliseconds) raises RS002 if any rows may have left this shard within that time.
create or replace function ringside.kept_since(milliseconds bigint) returns void
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
	if exists (select from ringside.part p where p.side = 'source' and p.state in ('closed', 'moved', 'gone')
		and p.changed_at >= clock_timestamp() - milliseconds * interval '1 millisecond') then
		raise exception 'rows have moved from this shard' using errcode = 'RS002', detail = '', hint = 'Try again.';
	end if;
end $$;

-- Default privileges may withhold this.
grant execute on function ringside.decide(bigint, text), ringside.describe_branch(name, boolean),
	ringside.kept_since(bigint) to public;
