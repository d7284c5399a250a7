-- How a transaction of the SQL endpoint tells its sidecar which cached rows it has changed (report.go, clienttx.go).
-- A write by key that may cascade uses the same triggers (cascade.go).
--
-- A keyspace's table has the triggers ringside_report_ID and ringside_report_ID_truncate, where ID stands for the
-- table and the key columns (origin.Reporter). They report each change at once, by a notice. Before COMMIT the sidecar
-- calls prepare_commit, which holds the view and names the tables whose triggers may have missed a change.
--
-- What clients' sessions call runs as ringside's role, and every role may execute it. So it must be harmless with any
-- arguments and on any table, by the rules in 13-guard.sql.

-- report(id, column, ...) raises INFO, which reaches the client whatever client_min_messages says. The message is id.
--   RS101  DETAIL is the old key, the new key, or both with a space between. A key is its columns' texts in UTF-8, in
--          hexadecimal, with commas between: integers, uuids and text print alike under all settings.
--   RS102  rows have changed that are not reported: there are over 1000, a key column is gone, or it is TRUNCATE
-- The local setting ringside.reported_ID counts the rows. A rollback to a savepoint takes it back with the rows.
create or replace function ringside.report() returns trigger
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	counter text := 'ringside.reported_' || tg_argv[0];
	reported int := coalesce(nullif(current_setting(counter, true), '')::int, 0);
	of_old text;
	of_new text;
	old_key text;
	new_key text;
begin
	if reported > 1000 then
		return null;
	end if;
	if reported < 1000 and tg_level = 'ROW' then
		for i in 1 .. tg_nargs - 1 loop
			if not ringside.has_column(tg_relid, tg_argv[i]) then
				old_key := null;
				exit;
			end if;
			execute format('select concat(($1).%1$I), concat(($2).%1$I)', tg_argv[i])
				into of_old, of_new using old, new;
			-- No key is longer than 1024 bytes.
			old_key := concat_ws(',', old_key, encode(convert_to(left(of_old, 1025), 'UTF8'), 'hex'));
			new_key := concat_ws(',', new_key, encode(convert_to(left(of_new, 1025), 'UTF8'), 'hex'));
		end loop;
	end if;
	if old_key is null then
		counter := set_config(counter, '1001', true); -- an assignment costs less than PERFORM
		raise info using errcode = 'RS102', message = tg_argv[0];
	else
		counter := set_config(counter, (reported + 1)::text, true);
		raise info using errcode = 'RS101', message = tg_argv[0], detail = case
			when tg_op = 'INSERT' then new_key
			when tg_op = 'DELETE' or old_key = new_key then old_key
			else old_key || ' ' || new_key end;
	end if;
	return null;
end $$;

-- report_tree(table) is a table and all whose rows a query of it returns: partitions, and children by inheritance.
create or replace function ringside.report_tree(tbl oid) returns setof oid
language sql stable rows 2 as $$
	with recursive tree (oid) as (
		select tbl
		union
		select h.inhrelid from tree join pg_catalog.pg_inherits h on h.inhparent operator(pg_catalog.=) tree.oid
	)
	select oid from tree
$$;

-- reports(table, trigger) says that this very table has the trigger, and that it fires in every session. Its
-- condition must be an OR: before schema 15 it tested ringside.endpoint alone. pg_get_triggerdef would lock the table.
create or replace function ringside.reports(tbl oid, trigger_name name) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select exists (select from pg_trigger t where t.tgrelid = tbl and t.tgname = trigger_name and t.tgenabled = 'A'
		and t.tgfoid = 'ringside.report()'::regprocedure and t.tgqual::text ^@ '{BOOLEXPR')
$$;

-- has_report(table, id) says that report_table has nothing to do. It takes no locks.
create or replace function ringside.has_report(tbl regclass, id text) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select bool_and(ringside.reports(c.oid, 'ringside_report_' || id)
		and (c.relkind = 'f' or ringside.reports(c.oid, 'ringside_report_' || id || '_truncate'))) is true
	from ringside.report_tree(tbl) p(rel) join pg_class c on c.oid = p.rel
$$;

-- report_table(table, id, columns) puts the triggers on a table and all below it, or repairs them. It runs as its
-- caller, which must own the table. What is right already is neither changed nor locked.
--
-- The triggers fire in sessions that have the setting ringside.endpoint, whatever its value: a session of the endpoint
-- can change that, but cannot make it null again. They also fire in a transaction that has set ringside.reporting.
create or replace function ringside.report_table(tbl regclass, id text, columns text[]) returns void
language plpgsql volatile as $$
declare
	of_rows name := 'ringside_report_' || id;
	of_truncate name := 'ringside_report_' || id || '_truncate';
	condition constant text := $when$pg_catalog.current_setting('ringside.endpoint', true) is not null
		or pg_catalog.current_setting('ringside.reporting', true) operator(pg_catalog.=) 'on'$when$;
	r record;
begin
	for r in
		select c.oid::pg_catalog.regclass as rel, c.relkind, c.relispartition and c.oid <> tbl as inherits_trigger
		from ringside.report_tree(tbl) p(rel) join pg_catalog.pg_class c on c.oid = p.rel order by c.oid <> tbl
	loop
		if not ringside.reports(r.rel, of_rows) then
			if not r.inherits_trigger then
				execute pg_catalog.format('create or replace trigger %I after insert or update or delete on %s
					for each row when (%s) execute function ringside.report(%s)', of_rows, r.rel, condition,
					(select pg_catalog.string_agg(pg_catalog.quote_literal(a.word), ', ' order by a.n)
						from pg_catalog.unnest(id || columns) with ordinality as a(word, n)));
			end if;
			execute pg_catalog.format('alter table only %s enable always trigger %I', r.rel, of_rows);
		end if;
		if r.relkind <> 'f' and not ringside.reports(r.rel, of_truncate) then
			execute pg_catalog.format('create or replace trigger %I after truncate on %s
				for each statement when (%s) execute function ringside.report(%L)', of_truncate, r.rel, condition, id);
			execute pg_catalog.format('alter table only %s enable always trigger %I', r.rel, of_truncate);
		end if;
	end loop;
end $$;

-- has_snapshot() says that all statements of the transaction see the database as it was at the first one.
create or replace function ringside.has_snapshot() returns boolean
language sql stable as $$
	select pg_catalog.current_setting('transaction_isolation')
		operator(pg_catalog.=) any ('{repeatable read,serializable}'::pg_catalog.text[])
$$;

-- superseded(xmax) says that a transaction has replaced or deleted a catalog row that the caller's snapshot shows.
-- The caller's transaction has an id.
create or replace function ringside.superseded(by_xid xid) returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	own xid8 := pg_current_xact_id();
begin
	return by_xid <> '0' and coalesce(
		pg_xact_status((own::text::bigint + age(own::xid) - age(by_xid))::text::xid8) <> 'aborted', false);
end $$;

-- unreported(id, schema, table, altered) says that this transaction may have changed what a keyspace shows, in a way
-- that the trigger did not report. An empty schema stands for all.
--
-- The transaction's locks tell what it has written and altered. They are read only if the catalog gives a reason, since
-- pg_locks goes through the locks of all sessions. No other transaction can have changed a trigger after this one's
-- first write of the table, so the trigger was then as it is, unless this one has changed it.
create or replace function ringside.unreported(id text, nsp name, rel name, altered boolean) returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	snapshot boolean := ringside.has_snapshot();
	tree oid[]; -- null: there is no such table
	works boolean;
	recent boolean; -- its definition may be of this transaction
	modes text[];
begin
	select array_agg(c.oid), bool_or(age(c.xmin) <= 0 or age(t.xmin) <= 0),
		bool_and(t.tgenabled is not distinct from 'A' and t.tgfoid = 'ringside.report()'::regprocedure
			and not (snapshot and (ringside.superseded(c.xmax) or ringside.superseded(t.xmax))))
		into tree, recent, works
	from pg_class root join pg_namespace n on n.oid = root.relnamespace
	cross join lateral ringside.report_tree(root.oid) p(oid)
	cross join lateral (select x.oid, x.xmin, x.xmax from pg_class x where x.oid = p.oid offset 0) c
	left join lateral (select x.tgenabled, x.tgfoid, x.xmin, x.xmax from pg_trigger x
		where x.tgrelid = p.oid and x.tgname = ('ringside_report_' || id)::name offset 0) t on true
	where root.relname = rel and nsp in ('', n.nspname) and root.relkind in ('r', 'p') and root.relpersistence <> 't';
	works := works is true and current_setting('ringside.endpoint', true) is not null;
	if not altered and (works and not recent or tree is null and not snapshot) then
		return false;
	end if;

	-- The two functions see the present catalog, which may have tables that the snapshot lacks.
	select array_agg(l.mode) filter (where l.relation = any(tree) or exists (
			select from (select l.relation union all select pg_partition_ancestors(l.relation)::oid) a(oid)
			cross join lateral pg_identify_object_as_address('pg_class'::regclass, a.oid, 0) o
			where o.object_names[2] = rel and nsp in ('', o.object_names[1]))
		or tree is null and altered and l.mode = 'AccessExclusiveLock') -- it may have been dropped or renamed
		into modes
	from pg_locks l where l.pid = pg_backend_pid() and l.locktype = 'relation'
		and l.mode in ('RowExclusiveLock', 'ShareRowExclusiveLock', 'AccessExclusiveLock');
	return coalesce('AccessExclusiveLock' = any(modes)
		or 'RowExclusiveLock' = any(modes) and (not works or 'ShareRowExclusiveLock' = any(modes)), false);
end $$;

-- hold_view() keeps the shard at its view until the transaction ends, and returns that as epoch/phase/previous. As in
-- ringside.fence the statement after the lock has a younger snapshot, but only under READ COMMITTED. Under the other
-- levels the result is 0/0/0 if the row may have been replaced, and the sidecar asks in a session of its own.
create or replace function ringside.hold_view() returns text
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform pg_advisory_xact_lock_shared(x'52530001'::int, 0);
	return coalesce((select v.epoch || '/' || v.phase || '/' || v.previous from ringside.view v
		where v.xmax = '0' or not ringside.has_snapshot()), '0/0/0');
end $$;

-- holds_view() says that this transaction has the lock for which a change of the view waits.
create or replace function ringside.holds_view() returns boolean
language sql volatile set search_path = pg_catalog, pg_temp as $$
	select exists (select from pg_locks l where l.pid = pg_backend_pid() and l.locktype = 'advisory'
		and (l.classid, l.objid, l.objsubid) = (x'52530001'::int::oid, 0::oid, 2::smallint))
$$;

-- may_have_altered() says that this transaction may have run DDL that changes how rows read. The counters cost
-- next to nothing, but include the session's last transactions and its temporary tables, so the locks decide if they
-- can. They cannot for an object that is no relation, nor for a dropped table, whose triggers go with it.
create or replace function ringside.may_have_altered() returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	if pg_stat_get_xact_tuples_updated('pg_enum'::regclass) + pg_stat_get_xact_tuples_updated('pg_namespace'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_proc'::regclass)
		+ pg_stat_get_xact_tuples_deleted('pg_trigger'::regclass) > 0 then
		return true;
	end if;
	if pg_stat_get_xact_tuples_updated('pg_class'::regclass) + pg_stat_get_xact_tuples_updated('pg_attribute'::regclass)
		+ pg_stat_get_xact_tuples_inserted('pg_depend'::regclass)
		+ pg_stat_get_xact_tuples_deleted('pg_depend'::regclass) = 0 then
		return false;
	end if;
	return exists (select from pg_locks l join pg_class c on c.oid = l.relation
		where l.pid = pg_backend_pid() and l.locktype = 'relation' and l.mode = 'AccessExclusiveLock'
			and c.relpersistence <> 't');
end $$;

-- prepare_commit(ids, schemas, tables, altered, limit) is the last statement before COMMIT, after the deferred
-- triggers have fired. The arrays describe the keyspaces' tables; the names are UTF-8 in hexadecimal, so that the
-- client's encoding does not matter. altered says that the transaction has run DDL. DDL in a function, which the
-- sidecar has not seen, gives the notice ringside_altered. It has the form of a report of no keys, which older sidecars
-- ignore.
--
-- It returns the view, if rows were reported, and after that each id whose keyspaces must be flushed, all separated by
-- spaces. From then on the transaction can neither idle nor run a statement for longer than limit, in milliseconds,
-- so it cannot begin to commit after its poison has expired.
create or replace function ringside.prepare_commit(
	ids text[], schemas text[], tables text[], altered boolean, time_limit text) returns text
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp
	set plan_cache_mode = force_generic_plan set enable_seqscan = off set jit = off as $$
declare
	snapshot boolean := ringside.has_snapshot();
	doubt_all boolean := altered or current_setting('ringside.endpoint', true) is null;
	reporter text;
	reported int;
	has_rows boolean := false;
	flush text;
begin
	if pg_current_xact_id_if_assigned() is null then
		return null; -- it has written nothing
	end if;
	time_limit := set_config('statement_timeout', time_limit, true);
	time_limit := set_config('idle_in_transaction_session_timeout', time_limit, true);
	if not altered and ringside.may_have_altered() then
		raise info using errcode = 'RS101', message = 'ringside_altered';
	end if;
	-- Nearly every table is a plain one that is as it should be, which three lookups in an index show.
	select coalesce(string_agg(' ' || k.id, ''), '') into flush
	from (
		select u.id, convert_from(decode(u.nsp, 'hex'), 'UTF8')::name, convert_from(decode(u.rel, 'hex'), 'UTF8')::name
		from unnest(ids, schemas, tables) as u(id, nsp, rel) offset 0
	) as k(id, nsp, rel)
	where case when not doubt_all and (
		select not c.relhassubclass and age(c.xmin) > 0 and (
			select t.tgenabled = 'A' and t.tgfoid = 'ringside.report()'::regprocedure and age(t.xmin) > 0
				and (not snapshot or c.xmax = '0' and t.xmax = '0')
			from pg_trigger t where t.tgrelid = c.oid and t.tgname = ('ringside_report_' || k.id)::name)
		from pg_class c
		where c.relname = k.rel and c.relnamespace = (select n.oid from pg_namespace n where n.nspname = k.nsp))
	then false else ringside.unreported(k.id, k.nsp, k.rel, altered) end;
	foreach reporter in array ids loop
		reported := coalesce(nullif(current_setting('ringside.reported_' || reporter, true), '')::int, 0);
		has_rows := has_rows or reported between 1 and 1000;
		if reported > 1000 then
			flush := flush || ' ' || reporter;
		end if;
	end loop;
	return case when has_rows then ringside.hold_view() else '' end || flush;
end $$;

-- remember_keys(keys, vnodes, shard vnodes, shard keys) adds rows to the outbox, as outbox.go does for one.
-- Keys are in hexadecimal.
--   RS002  a row has come by a cut-over that is not over, so not every sidecar hears what this shard withholds
create or replace function ringside.remember_keys(keys text[], vnodes int[], shard_vnodes int[], shard_keys text[])
returns void language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	if ringside.has_snapshot() then
		perform from ringside.view for share; -- fails if a cut-over has begun since the snapshot
	end if;
	if exists (
		select from ringside.view v join ringside.part p on p.id = v.cutover and p.side = 'destination'
		where p.id in (
			select o.move_id from ringside.owner o where o.vnode = any(shard_vnodes)
			union all
			select o.move_id from ringside.override o
			where encode(convert_to(o.shard_key, 'UTF8'), 'hex') = any(shard_keys))) then
		raise exception 'the rows are not on this shard by every sidecar''s map yet' using errcode = 'RS002';
	end if;
	with given as (
		select decode(k.key, 'hex') as key, k.vnode, k.shard_vnode
		from unnest(keys, vnodes, shard_vnodes) as k(key, vnode, shard_vnode)
	), known as (
		update ringside.outbox o set id = nextval('ringside.outbox_id_seq')
		where o.key in (select g.key from given g) returning o.key
	)
	insert into ringside.outbox (key, vnode, shard_vnode)
	select g.key, g.vnode, g.shard_vnode from given g where g.key not in (select k.key from known k);
end $$;

-- Default privileges may withhold these rights. The server asks for the first when a table's owner adds a partition.
grant execute on function ringside.report(), ringside.hold_view(), ringside.holds_view(),
	ringside.prepare_commit(text[], text[], text[], boolean, text), ringside.remember_keys(text[], int[], int[], text[])
	to public;
