-- How a shard tells that a cached table has changed, so that its token is ended (package tabletoken). The rules of
-- 41-report.sql apply.
--
-- The table and each of its partitions have one statement trigger, which fires in every session. The local setting
-- ringside.ended has the ids that the transaction has told of, so a rollback to a savepoint takes it back too. A keyed
-- table (46-values.sql) gives several ids in a row wherever these functions take one.
--
-- An apply worker of logical replication fires that trigger only for TRUNCATE. So on a server that has a replication
-- origin, each table with rows also gets a row trigger, which fires only under session_replication_role = replica.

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

-- report_change(id) is the function of both triggers.
--
-- pglogical applies TRUNCATE without a snapshot, and then every expression of PL/pgSQL fails, also NULL. That would stop
-- the subscription for good. So the function returns a variable, and the polls find the table's new storage.
create or replace function ringside.report_change() returns trigger
language plpgsql volatile security definer as $$
declare
	ended boolean;
begin
	begin
		ended := pg_catalog.strpos(pg_catalog.current_setting('ringside.ended', true), tg_argv[0]) operator(pg_catalog.>) 0;
	exception when internal_error then
		return old;
	end;
	if ended is not true then
		perform ringside.end_token(tg_argv[0]);
	end if;
	return null;
end $$;

-- keeps_relations() says that no cached result depends on what this transaction has done to relations and columns. A
-- dropped relation leaves no row; if results have read it, keeps_definitions sees its trigger or its rule go.
create or replace function ringside.keeps_relations() returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan
	set jit = off as $$
declare
	dropped_constraint boolean := pg_stat_get_xact_tuples_deleted('pg_constraint'::regclass) > 0;
	class_updates bigint := pg_stat_get_xact_tuples_updated('pg_class'::regclass);
	column_updates bigint := pg_stat_get_xact_tuples_updated('pg_attribute'::regclass);
	locked oid[];
	exclusive oid[];
	changed oid[];
	columns oid[]; -- by their relations
begin
	select coalesce(array_agg(l.relation), '{}'), array_agg(l.relation) filter (where l.mode = 'AccessExclusiveLock')
	into locked, exclusive from pg_locks l
	where l.pid = pg_backend_pid() and l.locktype = 'relation' and l.mode not in ('AccessShareLock', 'RowShareLock');
	-- An old snapshot may lack a table's trigger, a user of its type or a twin of its name. It may also show two versions
	-- of a row, of which an index finds only the older. So only temporary relations pass, by the present catalogs.
	if ringside.has_snapshot() then
		return pg_stat_get_xact_tuples_updated('pg_type'::regclass) = 0 and not exists (
			select from (
				select unnest(exclusive)
				union select c.oid from pg_class c where age(c.xmin) <= 0 and ringside.is_own(c.xmin)
				union select a.attrelid from pg_attribute a where column_updates > 0 and age(a.xmin) <= 0 and ringside.is_own(a.xmin)
				offset 0) r (oid)
			where (pg_identify_object('pg_class'::regclass, r.oid, 0)).schema !~ '^pg_(toast_)?temp');
	end if;
	changed := array(select c.oid from pg_class c where c.oid = any (locked) and age(c.xmin) <= 0 and ringside.is_own(c.xmin));
	if column_updates > 0 then
		columns := array(select a.attrelid from pg_attribute a
			where a.attrelid = any (locked) and a.attnum > 0 and age(a.xmin) <= 0 and ringside.is_own(a.xmin));
	end if;
	-- REVOKE takes no lock. Only a scan finds its row, which is needless if the locked ones account for every change.
	if class_updates > 0 and cardinality(changed) < class_updates + pg_stat_get_xact_tuples_inserted('pg_class'::regclass) then
		changed := changed || array(select c.oid from pg_class c
			where age(c.xmin) <= 0 and c.oid <> all (locked) and ringside.is_own(c.xmin));
	end if;
	if cardinality(columns) < column_updates + pg_stat_get_xact_tuples_inserted('pg_attribute'::regclass) then
		changed := changed || array(select a.attrelid from pg_attribute a where a.attrelid >= 16384 and a.attnum > 0
			and age(a.xmin) <= 0 and a.attrelid <> all (locked) and ringside.is_own(a.xmin));
	end if;
	changed := changed || columns;
	if dropped_constraint then -- GROUP BY may have relied on a primary key
		changed := changed || exclusive;
	end if;
	return not exists (
		select from pg_class c, lateral (select
			(select true from pg_attribute a where a.attrelid = c.oid and a.attnum > 0 and age(a.xmin) <= 0 limit 1),
			(select age(y.xmin) <= 0 from pg_type y where y.oid = c.reltype),
			(select left(encode(t.tgargs, 'escape'), 16) from pg_trigger t
				where t.tgrelid = c.oid and t.tgname = 'ringside_report_any_change') offset 0) f (new_columns, new_name, token)
		where c.oid = any (changed) and c.relpersistence <> 't' and c.relnamespace <> 'pg_toast'::regnamespace and case
			when c.relkind in ('v', 'c', 'f') then true
			-- Without a lock, as after REVOKE, the table may get its trigger before the commit.
			when c.oid <> all (locked) then true
			-- TRUNCATE ends the table's own token or its bulk token, which is enough while its results stay cacheable.
			when f.token is not null then f.new_columns or f.new_name or c.relrowsecurity or c.relpersistence <> 'p'
				or dropped_constraint or (strpos(current_setting('ringside.ended', true), f.token) > 0) is not true
			-- Another object may use its row type, or be hidden by its name.
			else f.new_columns and exists (select from pg_type y join pg_depend d on d.refclassid = y.tableoid
					and d.refobjid in (y.oid, y.typarray) and d.deptype = 'n' where y.oid = c.reltype offset 0)
				or f.new_name is not false and exists (select from pg_type y where y.typname = c.relname
					and y.oid <> c.reltype and not pg_is_other_temp_schema(y.typnamespace) offset 0) end);
end $$;

-- keeps_definitions() says that this transaction has changed no definition or right on which a cached result can
-- depend. So it is true after maintenance, and after work on temporary and uncached tables.
--
-- The counters include the session's last transactions until the server flushes them, which costs only some misses.
create or replace function ringside.keeps_definitions() returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	if has_function_privilege(to_regproc('pg_catalog.pg_stat_force_next_flush'), 'execute') then
		perform pg_stat_force_next_flush();
	end if;
	if not current_setting('track_counts')::boolean or exists (
		select from unnest(ringside.result_catalogs()) c
		where pg_stat_get_xact_tuples_inserted(c) + pg_stat_get_xact_tuples_updated(c) + pg_stat_get_xact_tuples_deleted(c) > 0
		union all
		select from unnest('{pg_namespace,pg_proc,pg_rewrite,pg_trigger}'::regclass[]) c
		where pg_stat_get_xact_tuples_updated(c) + pg_stat_get_xact_tuples_deleted(c) > 0
		union all
		select from pg_proc p where (select pg_stat_get_xact_tuples_inserted('pg_proc'::regclass) > 0)
			and p.oid >= 16384 and age(p.xmin) <= 0 and p.pronamespace <> pg_my_temp_schema()
		union all
		select from pg_type y where (select pg_stat_get_xact_tuples_inserted('pg_type'::regclass)
				+ pg_stat_get_xact_tuples_updated('pg_type'::regclass) > 0)
			and y.oid >= 16384 and y.typrelid = 0 and y.typelem = 0 and age(y.xmin) <= 0) then
		return false;
	end if;
	return ringside.keeps_relations();
end $$;

-- report_definitions() ends the token of the catalogs if this transaction may have run DDL that concerns results, as a
-- function can without the sidecar's knowledge. Every commit calls it, so it begins with a few counters.
create or replace function ringside.report_definitions() returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	if pg_stat_get_xact_tuples_inserted('pg_depend'::regclass) + pg_stat_get_xact_tuples_deleted('pg_depend'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_class'::regclass) + pg_stat_get_xact_tuples_updated('pg_attribute'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_namespace'::regclass) + pg_stat_get_xact_tuples_updated('pg_type'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_authid'::regclass) + pg_stat_get_xact_tuples_updated('pg_enum'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_auth_members'::regclass)
		+ pg_stat_get_xact_tuples_deleted('pg_auth_members'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_proc'::regclass) + pg_stat_get_xact_tuples_updated('pg_trigger'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_rewrite'::regclass) + pg_stat_get_xact_tuples_inserted('pg_cast'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_ts_dict'::regclass)
		= 0 then
		return;
	end if;
	if exists (select from pg_trigger t where t.tgname = 'ringside_report_any_change') and not ringside.keeps_definitions()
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

-- report_changes(table, id) puts the triggers on one table, or repairs them. It runs as its caller, which must own that.
-- It leaves a keyed table to key_table, since its caller may have decided before the table was keyed.
create or replace function ringside.report_changes(tbl regclass, id text) returns void
language plpgsql volatile as $$
begin
	if exists (select from pg_catalog.pg_trigger t
		where t.tgrelid = tbl and t.tgname = 'ringside_report_' || id || '_values') then
		return;
	end if;
	if ringside.token_of(tbl) is distinct from id then
		if pg_catalog.current_setting('wal_level') = 'logical' then -- fails here, rather than in each write of the table
			perform pg_catalog.pg_logical_emit_message(true, 'ringside_trial', '');
		end if;
		execute pg_catalog.format('create or replace trigger ringside_report_any_change
			after insert or update or delete or truncate on %s
			for each statement execute function ringside.report_change(%L)', tbl, id);
		execute pg_catalog.format('alter table only %s enable always trigger ringside_report_any_change', tbl);
	end if;
	if ringside.lacks_replica_trigger(tbl) then
		execute pg_catalog.format('create or replace trigger ringside_report_replica_change
			after insert or update or delete on %s for each row execute function ringside.report_change(%L)', tbl, id);
		execute pg_catalog.format('alter table only %s enable replica trigger ringside_report_replica_change', tbl);
	end if;
end $$;

-- stop_reporting(table, epoch) drops the triggers, if the shard is still at the epoch by which its caller has decided.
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
		execute pg_catalog.format('drop trigger if exists ringside_report_replica_change on %s', tbl);
	end if;
end $$;

-- Default privileges may withhold this, which the server asks for when a table's owner restores the trigger.
grant execute on function ringside.report_change() to public;
