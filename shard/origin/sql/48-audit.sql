-- How the SQL endpoint learns what code has done that the router cannot read (ddl/audit.go). The server counts the
-- scans and the changed rows of each table, also for dynamic SQL, and also in a subtransaction that is rolled back.
-- The counts include the session's last transactions, so they are compared with a mark from before the statement. That
-- is kept in the local setting ringside.mark.
--
-- The parameter sharded has the OIDs of the sharded tables and their partitions. Null stands for the home tables.

-- table_use(sharded) counts, for each of those tables that the session has used, its scans and changed rows.
create or replace function ringside.table_use(sharded oid[]) returns jsonb
language plpgsql volatile set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan as $$
begin
	if sharded is null then
		sharded := array(select c.oid from pg_class c
			where c.oid >= 16384 and c.relkind in ('r', 'm') and c.relpersistence <> 't'
				and c.relnamespace <> 'ringside'::regnamespace and not exists (select from pg_trigger t
					where t.tgrelid = c.oid and t.tgname in ('ringside_guard', 'ringside_reference')));
	end if;
	return (select coalesce(jsonb_object_agg(t.oid, u.n), '{}') from unnest(sharded) t (oid), lateral (
		select pg_stat_get_xact_numscans(t.oid) + pg_stat_get_xact_tuples_inserted(t.oid)
			+ coalesce(sum(pg_stat_get_xact_numscans(x.indexrelid)), 0)
		from pg_index x where x.indrelid = t.oid) u (n) where u.n > 0);
end $$;

-- row_changes() counts the changed rows of each permanent table that has any.
create or replace function ringside.row_changes() returns jsonb
language sql volatile set search_path = pg_catalog, pg_temp as $$
	select coalesce(jsonb_object_agg(c.oid, u.n), '{}') from pg_class c, lateral (
		select pg_stat_get_xact_tuples_inserted(c.oid) + pg_stat_get_xact_tuples_updated(c.oid)
			+ pg_stat_get_xact_tuples_deleted(c.oid) offset 0) u (n)
	where c.oid >= 16384 and c.relkind in ('r', 'm') and c.relpersistence <> 't'
		and c.relnamespace <> 'ringside'::regnamespace and u.n > 0
$$;

-- grown(before, after) lists the tables whose counts have risen.
create or replace function ringside.grown(before jsonb, after jsonb) returns setof oid
language sql immutable set search_path = pg_catalog, pg_temp as $$
	select a.key::oid from jsonb_each(after) a where a.value::numeric > coalesce((before -> a.key)::numeric, 0)
$$;

-- catalog_changes(temporary) counts the changed rows of the catalogs in which temporary objects can have some, or of
-- the others.
create or replace function ringside.catalog_changes(temporary boolean) returns numeric
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	return (select sum(pg_stat_get_xact_tuples_inserted(c) + pg_stat_get_xact_tuples_updated(c)
		+ pg_stat_get_xact_tuples_deleted(c))
	from unnest(case when temporary
		then '{pg_class,pg_attribute,pg_attrdef,pg_constraint,pg_trigger,pg_policy,pg_rewrite,pg_proc,pg_type,pg_enum,
			pg_namespace,pg_sequence,pg_inherits}'::regclass[]
		else '{pg_authid,pg_auth_members,pg_extension,pg_default_acl,pg_collation,pg_cast,pg_operator,pg_ts_config,
			pg_ts_config_map,pg_ts_dict,pg_event_trigger,pg_description,pg_db_role_setting}'::regclass[] end) c);
end $$;

-- shared_tables() lists the sharded and the reference tables, with their partitions.
create or replace function ringside.shared_tables() returns oid[]
language sql stable set search_path = pg_catalog, pg_temp as $$
	select array(select t.tgrelid from pg_trigger t where t.tgname in ('ringside_guard', 'ringside_reference'))
$$;

-- definition_stamps() has two numbers that change with the permanent definitions: one for those that every shard needs,
-- and one for those of home tables. A row's place is a part of its version, since one transaction may replace it twice.
create or replace function ringside.definition_stamps() returns jsonb
language plpgsql volatile set search_path = pg_catalog, pg_temp set jit = off as $$
declare
	shared oid[] := ringside.shared_tables();
begin
	return (with relation as materialized (
		select c.oid, c.xmin, c.ctid, coalesce(x.indrelid, c.oid) = any (shared) or c.relkind = 'c' as shared
		from pg_class c left join pg_index x on x.indexrelid = c.oid
		where c.oid >= 16384 and c.relpersistence <> 't' and c.relkind <> 'm'
			and c.relnamespace not in ('pg_toast'::regnamespace, 'ringside'::regnamespace)
	), permanent as (select array(select n.oid from pg_namespace n where n.nspname !~ '^pg_(toast_)?temp_') as schemas)
	select jsonb_build_array(sum(hashtext(concat(v.xmin, v.ctid))) filter (where v.shared),
		sum(hashtext(concat(v.xmin, v.ctid))) filter (where not v.shared))
	from (
		select r.shared, r.xmin, r.ctid from relation r
		union all select r.shared, o.xmin, o.ctid from relation r join (
			select attrelid, xmin, ctid from pg_attribute where attrelid >= 16384 and attnum > 0
			union all select adrelid, xmin, ctid from pg_attrdef
			union all select conrelid, xmin, ctid from pg_constraint
			union all select tgrelid, xmin, ctid from pg_trigger
			union all select polrelid, xmin, ctid from pg_policy
			union all select ev_class, xmin, ctid from pg_rewrite
			union all select seqrelid, xmin, ctid from pg_sequence
			union all select inhparent, xmin, ctid from pg_inherits) o (rel, xmin, ctid) on o.rel = r.oid
		union all select true, o.xmin, o.ctid from permanent p join (
			select pronamespace, xmin, ctid from pg_proc where oid >= 16384
			union all select typnamespace, xmin, ctid from pg_type where oid >= 16384 and typrelid = 0 and typelem = 0
			union all select connamespace, xmin, ctid from pg_constraint where contypid <> 0
			union all select y.typnamespace, e.xmin, e.ctid from pg_enum e join pg_type y on y.oid = e.enumtypid
		) o (schema, xmin, ctid) on o.schema = any (p.schemas)
		union all select false, n.xmin, n.ctid from pg_namespace n, permanent p where n.oid = any (p.schemas)
	) v);
end $$;

-- mark(sharded, defines) precedes the statement. defines says that judge_definitions follows it, and not judge_use.
create or replace function ringside.mark(sharded oid[], defines boolean) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	mark jsonb := jsonb_build_object('use', ringside.table_use(sharded),
		'catalogs', ringside.catalog_changes(true), 'others', ringside.catalog_changes(false));
begin
	if not current_setting('track_counts')::boolean then
		raise feature_not_supported using message = 'ringside cannot tell which tables the statement''s code uses',
			hint = 'Set track_counts = on, as it is by default.';
	end if;
	if defines then
		mark := mark || jsonb_build_object('rows', ringside.row_changes(), 'stamps', ringside.definition_stamps(),
			'references', array(select r.contents from ringside.reference_contents() r)::text);
	end if;
	perform set_config('ringside.mark', mark::text, true);
end $$;

-- refuse_use(table, sharded) raises that the statement has used a sharded table, or else a home table.
create or replace function ringside.refuse_use(tbl regclass, sharded boolean) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	if sharded then
		raise feature_not_supported using
			message = format('the statement needs several shards: its code has used the sharded table %s', tbl),
			hint = 'Send the statements of that code one by one. If the rows of one shard are all that it needs, '
				'say so with /* ringside: key=VALUE */ or /* ringside: shard=NAME */.';
	end if;
	raise feature_not_supported using
		message = format('the statement needs several shards: its code has used the home table %s', tbl),
		hint = 'Shard the tables that it writes by the same key, and make those that it reads reference tables.';
end $$;

-- judge_use(sharded, defines) raises 0A000 if the statement has used one of the tables, or, with defines, has changed a
-- definition.
create or replace function ringside.judge_use(sharded oid[], defines boolean) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	mark jsonb := nullif(current_setting('ringside.mark', true), '');
	use jsonb := ringside.table_use(sharded);
begin
	if use is distinct from mark -> 'use' then
		perform ringside.refuse_use(g, sharded is not null) from ringside.grown(mark -> 'use', use) g;
	end if;
	if defines and ringside.catalog_changes(true) + ringside.catalog_changes(false)
		> (mark -> 'catalogs')::numeric + (mark -> 'others')::numeric then
		raise feature_not_supported using
			message = 'the statement has run DDL that its code does not show, and that would reach one shard only',
			hint = 'Send the DDL as a statement of its own, or in a DO block.';
	end if;
end $$;

-- judge_definitions(sharded) is judge_use for a statement that may run DDL, which scans tables too. The locks tell
-- those scans from a query's. It says whether the statement has changed definitions that every shard needs, those of
-- home tables, and rows.
create or replace function ringside.judge_definitions(sharded oid[], out shared boolean, out home boolean, out wrote boolean)
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	mark jsonb := nullif(current_setting('ringside.mark', true), '');
	stamps jsonb := mark -> 'stamps';
	written oid[] := array(select ringside.grown(mark -> 'rows', ringside.row_changes()));
begin
	if ringside.catalog_changes(true) is distinct from (mark -> 'catalogs')::numeric then
		stamps := ringside.definition_stamps();
	end if;
	shared := stamps -> 0 is distinct from mark #> '{stamps,0}';
	home := stamps -> 1 is distinct from mark #> '{stamps,1}'
		or ringside.catalog_changes(false) is distinct from (mark -> 'others')::numeric;
	wrote := written <> '{}';
	perform ringside.refuse_use(g, sharded is not null) from ringside.grown(mark -> 'use', ringside.table_use(sharded)) g
	where g = any (written) or not (shared or home) or not ringside.has_lock(g,
		'{ShareUpdateExclusiveLock,ShareLock,ShareRowExclusiveLock,ExclusiveLock,AccessExclusiveLock}');
end $$;

-- shared_locks() lists the locks of this transaction that would have to hold on every shard: those that stop writes of
-- a sharded table, or new children of a reference table. The server lists no row locks, so under RowShareLock each scan
-- of a parent counts as a new lock.
create or replace function ringside.shared_locks() returns table (tbl regclass, of_rows boolean, version text)
language sql volatile set search_path = pg_catalog, pg_temp as $$
	select l.relation::regclass, l.mode = 'RowShareLock',
		concat(l.relation, l.mode, case l.mode when 'RowShareLock' then ringside.table_use(array[l.relation]) end)
	from pg_locks l join pg_trigger t on t.tgrelid = l.relation
	where l.pid = pg_backend_pid() and l.locktype = 'relation' and case t.tgname
		when 'ringside_guard' then l.mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
		when 'ringside_reference' then l.mode in ('RowShareLock', 'ExclusiveLock', 'AccessExclusiveLock')
			and exists (select from pg_constraint k join pg_trigger g on g.tgrelid = k.conrelid
				where k.confrelid = l.relation and g.tgname = 'ringside_guard') end
$$;

-- mark_locks() precedes a statement that judge_locks follows.
create or replace function ringside.mark_locks() returns void
language sql volatile set search_path = pg_catalog, pg_temp as $$
	select set_config('ringside.locks', array(select l.version from ringside.shared_locks() l)::text, true)
$$;

-- judge_locks(on_tables, on_rows) raises 0A000 if the statement has taken one of shared_locks, of those kinds.
create or replace function ringside.judge_locks(on_tables boolean, on_rows boolean) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	held text[] := coalesce(nullif(current_setting('ringside.locks', true), ''), '{}');
	locked regclass := (select l.tbl from ringside.shared_locks() l
		where case when l.of_rows then on_rows else on_tables end and l.version <> all (held) limit 1);
begin
	if locked is not null then
		raise feature_not_supported using
			message = format('the statement needs several shards: its code has locked %s on one shard only', locked),
			hint = 'Take the lock by a plain LOCK or SELECT instead, or use FOR NO KEY UPDATE.';
	end if;
end $$;

-- new_table_locks() lists the table locks among shared_locks that the statement has taken, as "table in mode".
create or replace function ringside.new_table_locks() returns text[]
language sql volatile set search_path = pg_catalog, pg_temp as $$
	select array(select concat(l.tbl, ' in ', ltrim(l.version, '0123456789')) from ringside.shared_locks() l
		where not l.of_rows
			and l.version <> all (coalesce(nullif(current_setting('ringside.locks', true), ''), '{}')::text[]))
$$;

-- require_locks(wanted) raises 0A000 unless the transaction has what new_table_locks has listed on the home shard.
create or replace function ringside.require_locks(wanted text[]) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	lacking text := (select w from unnest(wanted) w
		except select concat(l.tbl, ' in ', ltrim(l.version, '0123456789')) from ringside.shared_locks() l limit 1);
begin
	if lacking is not null then
		raise feature_not_supported using
			message = format('the statement needs several shards: its code has locked %s on one shard only', lacking),
			hint = 'Take the lock by a LOCK statement of its own, before the code.';
	end if;
end $$;

-- resume_definition() is begin_definition() after the DDL of a marked statement.
create or replace function ringside.resume_definition() returns bytea
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	copies bytea := ringside.begin_definition();
begin
	perform set_config('ringside.reference_contents', current_setting('ringside.mark')::jsonb ->> 'references', true);
	return copies;
end $$;

-- judge_sequences() raises 0A000 if the session has called nextval since DISCARD SEQUENCES.
create or replace function ringside.judge_sequences() returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	begin
		perform lastval();
	exception when object_not_in_prerequisite_state then
		return;
	when insufficient_privilege then
		null;
	end;
	raise feature_not_supported using
		message = 'the statement would number rows from each shard''s own copy of a sequence, so the numbers would repeat',
		hint = 'Add the column without values, set its default afterwards, and give each row its value by its key.';
end $$;

-- sequence_state(name) describes a sequence, named schema.sequence, as a pgcatalog.Sequence in JSON, or gives null.
-- A migration that is being judged may hold its lock.
create or replace function ringside.sequence_state(name text) returns json
language plpgsql volatile set search_path = pg_catalog, pg_temp set lock_timeout = '1s' as $$
declare
	q pg_sequence := (select s from pg_sequence s join pg_class c on c.oid = s.seqrelid
		join pg_namespace n on n.oid = c.relnamespace where n.nspname || '.' || c.relname = name limit 1);
	position numeric;
begin
	if q.seqrelid is null then
		return null;
	end if;
	execute format('select last_value::numeric + is_called::int * $1 from %s', q.seqrelid::regclass)
		into position using q.seqincrement;
	return json_build_object('start', q.seqstart, 'increment', q.seqincrement, 'max', q.seqmax, 'cycle', q.seqcycle,
		'next', greatest(least(position, q.seqmax), q.seqmin));
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.table_use(oid[]), ringside.row_changes(), ringside.grown(jsonb, jsonb),
	ringside.catalog_changes(boolean), ringside.shared_tables(), ringside.definition_stamps(),
	ringside.mark(oid[], boolean), ringside.refuse_use(regclass, boolean), ringside.judge_use(oid[], boolean),
	ringside.judge_definitions(oid[]), ringside.resume_definition(), ringside.judge_sequences(),
	ringside.shared_locks(), ringside.mark_locks(), ringside.judge_locks(boolean, boolean),
	ringside.new_table_locks(), ringside.require_locks(text[]) to public;
