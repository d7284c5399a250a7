-- What a transaction of the SQL endpoint calls before COMMIT (clienttx.go). The rules of 41-report.sql apply.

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

-- only_altered(id, schema, table) says that the triggers have reported every row that this transaction has written in
-- a table that it may have altered. What the DDL has done to the rows then shows in the table's fingerprint
-- (shard.RelationsSQL). That cannot tell of a trigger or a key column that was changed and changed back. Nor does it
-- have the options of a foreign table, the owner whom policies exempt, or defaults and constraints, of which sidecars
-- must learn at once if their function may write (reach.go).
create or replace function ringside.only_altered(id text, nsp name, rel name) returns boolean
language sql volatile set search_path = pg_catalog, pg_temp as $body$
	select bool_and((t.tgenabled = 'A' and t.tgfoid = 'ringside.report()'::regprocedure and age(t.xmin) > 0
		and not (ringside.has_snapshot() and (ringside.superseded(c.xmax) or ringside.superseded(t.xmax)))
		and c.relkind <> 'f' and not c.relrowsecurity
		and t.tgnargs - 1 = (
			select count(*) from pg_attribute a
			where a.attrelid = c.oid and age(a.xmin) > 0
				and encode(convert_to(a.attname, getdatabaseencoding()), 'escape')
				= any ((string_to_array(encode(t.tgargs, 'escape'), $zero$\000$zero$))[2:]))
		and not exists (
			select from (
				select f.tableoid, f.oid from pg_attrdef f where f.adrelid = c.oid and age(f.xmin) <= 0
				union all
				select k.tableoid, k.oid from pg_constraint k where k.conrelid = c.oid and age(k.xmin) <= 0
			) o(class, id)
			join pg_depend d on (d.classid, d.objid) = (o.class, o.id)
			join pg_proc f on (f.tableoid, f.oid) = (d.refclassid, d.refobjid)
			where f.provolatile = 'v' and f.probin is null)) is true) is true
	from pg_class root join pg_namespace n on n.oid = root.relnamespace
	cross join lateral ringside.report_tree(root.oid) p(oid) join pg_class c on c.oid = p.oid
	left join pg_trigger t on t.tgrelid = c.oid and t.tgname = ('ringside_report_' || only_altered.id)::name
	where root.relname = rel and nsp in ('', n.nspname) and root.relkind in ('r', 'p') and root.relpersistence <> 't'
$body$;

-- find_sound(tables) finds the keyspaces' tables whose triggers work, and have not been changed by this transaction.
-- All their partitions and children must be among the given tables. An old snapshot would hide new ones, so under one
-- only tables without any count.
--
-- The result has a key for each table: its elements of prepare_commit's arrays, joined. It also has the hash of those
-- arrays, sorted by id, for all of the tables and for the sharded ones, which is what a sidecar normally sends.
create or replace function ringside.find_sound(tables oid[]) returns jsonb
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	return (
		with member as materialized (
			select c.oid, c.relnamespace, c.relname, c.relhassubclass, t.tgname
			from pg_class c join pg_trigger t on t.tgrelid = c.oid
			where c.oid = any (tables) and c.relkind in ('r', 'p', 'f') and t.tgname ~ '^ringside_report_[^_]*$'
				and t.tgenabled = 'A' and t.tgfoid = 'ringside.report()'::regprocedure
				and age(c.xmin) > 0 and age(t.xmin) > 0 and not (ringside.has_snapshot()
					and (c.relhassubclass or ringside.superseded(c.xmax) or ringside.superseded(t.xmax)))
		), sound (id, nsp, rel, sharded) as (
			select substr(m.tgname, 17) collate "default", encode(convert_to(n.nspname, 'UTF8'), 'hex'),
				encode(convert_to(m.relname, 'UTF8'), 'hex'),
				exists (select from pg_trigger g where g.tgrelid = m.oid and g.tgname = 'ringside_guard')
			from member m join pg_namespace n on n.oid = m.relnamespace
			where not (ringside.has_snapshot() and ringside.superseded(n.xmax))
				and not exists (select from pg_inherits h join pg_trigger t on t.tgrelid = h.inhparent
					where h.inhrelid = m.oid and t.tgname = m.tgname)
				and case when m.relhassubclass then not exists (select from ringside.report_tree(m.oid) p(oid)
					where (p.oid, m.tgname) not in (select x.oid, x.tgname from member x)) else true end
		)
		select jsonb_object_agg(k.key, true) from (
			select concat_ws(' ', s.id, s.nsp, s.rel) from sound s
			union all
			select hash_array_extended(array_agg(s.id order by s.id collate "C")
				|| array_agg(s.nsp order by s.id collate "C") || array_agg(s.rel order by s.id collate "C"), 0)::text
			from sound s join (values (false), (true)) v(with_home) on s.sharded or v.with_home group by v.with_home
		) k(key));
end $$;

-- find_sound_once(tables) is labelled IMMUTABLE so that the planner calls it, and keeps the result in the plan.
-- find_sound is VOLATILE, and so reads by a snapshot that is younger than the changes that have ended the last plan.
create or replace function ringside.find_sound_once(tables oid[]) returns jsonb
language plpgsql immutable as $$
begin
	return ringside.find_sound(tables);
end $$;

-- sound_tables() is find_sound for the tables that have report triggers (18-generate.sql), kept by each session.
--
-- A plan that has a table's OID as a constant ends when the table's name, triggers or children change, and when any
-- schema is renamed. A session learns of that at the latest when it locks the table to write it, and from then on only
-- it can change the triggers. So the result is right for each table that the transaction has written.
create or replace function ringside.sound_tables() returns jsonb
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	return ringside.find_sound_once(array[null::oid -- begin generated
		-- end generated
	]);
end $$;

-- prepare_commit(ids, schemas, tables, altered, limit) is the last statement before COMMIT, after the deferred
-- triggers have fired. The arrays describe the keyspaces' tables; the names are UTF-8 in hexadecimal, so that the
-- client's encoding does not matter. altered says that the transaction has run DDL. DDL in a function, which the
-- sidecar has not seen, gives the notice ringside_altered. DDL of either kind that leaves all cached results valid gives
-- ringside_results. Both have the form of a report of no keys, which older sidecars ignore.
--
-- It returns the view, if rows were reported, and after that each id whose keyspaces must be flushed, all separated by
-- spaces. An id is followed by ? if the sidecar may compare fingerprints instead; older sidecars take that for the id
-- of no keyspace. From then on the transaction can neither idle nor run a statement for longer than limit, in
-- milliseconds, so it cannot begin to commit after its poison has expired.
create or replace function ringside.prepare_commit(
	ids text[], schemas text[], tables text[], altered boolean, time_limit text) returns text
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp
	set plan_cache_mode = force_generic_plan set enable_seqscan = off set jit = off as $$
declare
	snapshot boolean := ringside.has_snapshot();
	reporting boolean := current_setting('ringside.endpoint', true) is not null;
	migrated boolean := altered;
	sound jsonb;
	flush text;
begin
	if pg_current_xact_id_if_assigned() is null then
		if altered then
			raise info using errcode = 'RS101', message = 'ringside_results';
		end if;
		return null; -- it has written nothing
	end if;
	time_limit := set_config('statement_timeout', time_limit, true);
	time_limit := set_config('idle_in_transaction_session_timeout', time_limit, true);
	if not altered then
		perform ringside.report_definitions();
	end if;
	if not altered and ringside.may_have_altered() then
		raise info using errcode = 'RS101', message = 'ringside_altered';
		migrated := true;
	end if;
	if migrated and ringside.keeps_definitions() then
		raise info using errcode = 'RS101', message = 'ringside_results';
	end if;
	if reporting and not migrated and ids <> '{}' then
		sound := ringside.sound_tables();
	end if;
	if ids <> '{}' and (sound ? hash_array_extended(ids || schemas || tables, 0)::text) is not true then
		-- Of the other tables most are plain ones that are as they should be, which three lookups in an index show.
		select string_agg(' ' || k.id || case
			when migrated and reporting and ringside.only_altered(k.id, k.nsp, k.rel) then ' ?' else '' end, '')
		into flush from (
			select u.id, convert_from(decode(u.nsp, 'hex'), 'UTF8')::name,
				convert_from(decode(u.rel, 'hex'), 'UTF8')::name
			from (select unnest(ids), unnest(schemas), unnest(tables)) u(id, nsp, rel)
			where (sound ? concat_ws(' ', u.id, u.nsp, u.rel)) is not true offset 0
		) as k(id, nsp, rel)
		where case when reporting and not altered and (
			select not c.relhassubclass and age(c.xmin) > 0 and (
				select t.tgenabled = 'A' and t.tgfoid = 'ringside.report()'::regprocedure and age(t.xmin) > 0
					and (not snapshot or c.xmax = '0' and t.xmax = '0')
				from pg_trigger t where t.tgrelid = c.oid and t.tgname = ('ringside_report_' || k.id)::name)
			from pg_class c
			where c.relname = k.rel and c.relnamespace = (select n.oid from pg_namespace n where n.nspname = k.nsp))
		then false else ringside.unreported(k.id, k.nsp, k.rel, altered) end;
	end if;
	return concat(case when current_setting('ringside.reported', true) <> '' then ringside.hold_view() end,
		flush, current_setting('ringside.unreported', true));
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
		where exists (select from unnest(keys) k where k ^@ encode('rs:token:', 'hex')) -- it stands for any row
		or p.id in (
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

-- Default privileges may withhold these rights.
grant execute on function ringside.hold_view(), ringside.holds_view(),
	ringside.prepare_commit(text[], text[], text[], boolean, text), ringside.remember_keys(text[], int[], int[], text[])
	to public;

select ringside.generate();
