-- How a shard tells that a cached table has changed, so that its token is ended (package tabletoken). The rules of
-- 41-report.sql apply.
--
-- The table and each of its partitions have one statement trigger, which fires in every session. The local setting
-- ringside.ended has the ids that the transaction has told of, so a rollback to a savepoint takes it back too.

-- end_token(id) writes the id to the log, for the WAL reader. That needs no publication and no replica identity, so it
-- keeps no statement of the application from working. A sidecar's session also gets the notice RS106.
create or replace function ringside.end_token(id text) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	unused text := set_config('ringside.ended', concat(current_setting('ringside.ended', true), ' ', id), true);
begin
	-- Below this level the log has no reader, and managed servers refuse the function. At this level a refusal must
	-- fail the write: the reader would miss it, and cached results would stay.
	if current_setting('wal_level') = 'logical' then
		unused := pg_logical_emit_message(true, 'ringside_token', id);
	end if;
	if current_setting('ringside.endpoint', true) is not null or current_setting('ringside.reporting', true) = 'on' then
		raise info using errcode = 'RS106', message = id;
		-- With this prepare_commit holds the view.
		unused := set_config('ringside.reported', coalesce(nullif(current_setting('ringside.reported', true), ''), '0'), true);
	end if;
end $$;

-- report_change(id) is the function of the trigger.
create or replace function ringside.report_change() returns trigger
language plpgsql volatile security definer as $$
begin
	if (pg_catalog.strpos(pg_catalog.current_setting('ringside.ended', true), tg_argv[0])
		operator(pg_catalog.>) 0) is not true then
		perform ringside.end_token(tg_argv[0]);
	end if;
	return null;
end $$;

-- report_definitions() ends the token of the catalogs if this transaction may have run DDL, as a function can without
-- the sidecar's knowledge. The counters include the session's last transactions, which costs only some misses. They
-- include its temporary tables too, so for relations and columns the rows' versions decide.
create or replace function ringside.report_definitions() returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	others bigint := pg_stat_get_xact_tuples_updated('pg_namespace'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_authid'::regclass) + pg_stat_get_xact_tuples_updated('pg_enum'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_auth_members'::regclass)
		+ pg_stat_get_xact_tuples_deleted('pg_auth_members'::regclass)
		+ pg_stat_get_xact_tuples_inserted('pg_proc'::regclass) + pg_stat_get_xact_tuples_updated('pg_proc'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_trigger'::regclass) + pg_stat_get_xact_tuples_deleted('pg_trigger'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_rewrite'::regclass) + pg_stat_get_xact_tuples_deleted('pg_rewrite'::regclass)
		+ pg_stat_get_xact_tuples_inserted('pg_operator'::regclass) + pg_stat_get_xact_tuples_inserted('pg_cast'::regclass);
begin
	if others + pg_stat_get_xact_tuples_inserted('pg_class'::regclass) + pg_stat_get_xact_tuples_updated('pg_class'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_attribute'::regclass) = 0 then
		return;
	end if;
	if exists (select from pg_trigger t where t.tgname = 'ringside_report_any_change')
		and (others > 0 or exists (select from pg_class c
			where c.oid >= 16384 and c.relpersistence <> 't' and c.relkind in ('r', 'p', 'v', 'm', 'f')
				and (age(c.xmin) <= 0 or exists (select from pg_attribute a where a.attrelid = c.oid and age(a.xmin) <= 0))))
	then
		perform ringside.end_token('system_catalogs_');
	end if;
end $$;

-- token_of(table) is the id that this very table reports in every session, or null. It takes no lock.
create or replace function ringside.token_of(tbl oid) returns text
language sql stable as $$
	select pg_catalog.left(pg_catalog.encode(t.tgargs, 'escape'), 16) from pg_catalog.pg_trigger t
	where t.tgrelid operator(pg_catalog.=) tbl and t.tgname operator(pg_catalog.=) 'ringside_report_any_change'
		and t.tgenabled operator(pg_catalog.=) 'A' and t.tgtype operator(pg_catalog.=) 60 and t.tgqual is null
		and pg_catalog.cardinality(t.tgattr::pg_catalog.int2[]) operator(pg_catalog.=) 0
		and t.tgfoid operator(pg_catalog.=) 'ringside.report_change()'::pg_catalog.regprocedure
$$;

-- report_changes(table, id) puts the trigger on one table, or repairs it. It runs as its caller, which must own that.
create or replace function ringside.report_changes(tbl regclass, id text) returns void
language plpgsql volatile as $$
begin
	if ringside.token_of(tbl) is distinct from id then
		if pg_catalog.current_setting('wal_level') = 'logical' then -- fails here, rather than in each write of the table
			perform pg_catalog.pg_logical_emit_message(true, 'ringside_trial', '');
		end if;
		execute pg_catalog.format('create or replace trigger ringside_report_any_change
			after insert or update or delete or truncate on %s
			for each statement execute function ringside.report_change(%L)', tbl, id);
		execute pg_catalog.format('alter table only %s enable always trigger ringside_report_any_change', tbl);
	end if;
end $$;

-- stop_reporting(table, epoch) drops the trigger, if the shard is still at the epoch by which its caller has decided.
-- The lock on the view's row keeps the shard there until the commit. Otherwise:
--   1. A sidecar decides to drop the trigger, and stalls.
--   2. The table is enrolled again. A reader finds the trigger, and caches a result.
--   3. The trigger goes, and a write is acknowledged that has ended no token.
create or replace function ringside.stop_reporting(tbl regclass, at_epoch bigint) returns void
language plpgsql volatile as $$
begin
	perform from ringside.view v where v.epoch = at_epoch for share;
	if found then
		execute pg_catalog.format('drop trigger if exists ringside_report_any_change on %s', tbl);
	end if;
end $$;

-- Default privileges may withhold this, which the server asks for when a table's owner restores the trigger.
grant execute on function ringside.report_change() to public;
