-- The short way of 60-unique.sql and 61-uniqueprobe.sql. Each session keeps what those read from the catalogs, and the
-- sidecar's own sessions keep each table's trial insert prepared.
--
-- It serves a usual table at READ COMMITTED: one that is no partition, and whose unique and exclusion indexes are all
-- valid and not deferrable. It only ever finds that all is well. On a conflict, and whenever one of these functions
-- returns null, the caller goes the general way.

select pg_catalog.pg_advisory_xact_lock(x'52530003'::int, 1); -- ringside.generate replaces unique_facts too

-- find_unique_facts(table) describes a usual table that has indexes which cross shards; otherwise it is null. The
-- result must depend only on what ends the table's plans when it changes. So it has no rights, and no names of indexes.
--   indexes      the OIDs of those that cross shards
--   comparison   the comparison_sql of their columns
--   runs_before  a trigger or a rule acts before an INSERT
--   batch        what a batch of the table has besides its rows and their highest ids
--   take         a query for the shard key, the texts and the ids of the row at $1
--   trial        the trial_sql of such a batch, with its search path, and the name under which it is prepared
--   types        the OIDs of the types that the trial names, and type_names those names
create or replace function ringside.find_unique_facts(tbl regclass) returns jsonb
language plpgsql volatile set search_path = pg_catalog, pg_temp set quote_all_identifiers = off as $$
declare
	indexes oid[];
	keys name[];
	columns name[];
	types oid[];
	highest text;
	trial text;
begin
	select array_agg(distinct i.idx::oid), array_agg(distinct u.col) into indexes, keys
	from ringside.unique_indexes(tbl, null) i, unnest(i.columns) u(col) where i.crosses;
	if indexes is null or not exists (select from pg_class c where c.oid = tbl and c.relkind = 'r' and not c.relispartition)
		or exists (select from pg_index x where x.indrelid = tbl and (x.indisunique or x.indisexclusion)
			and not (x.indisvalid and x.indisready and x.indimmediate))
		or exists (select from ringside.unique_indexes(tbl, null) i where i.columns = '{}') then
		return null;
	end if;
	select array_agg(a.attname order by a.attnum), array_agg(distinct a.atttypid) into columns, types
	from pg_attribute a where a.attrelid = tbl and a.attnum > 0 and not a.attisdropped;
	select string_agg(format('%L, t.%1$I', col), ', ') into highest from unnest(ringside.id_columns(tbl, keys)) col;
	trial := ringside.trial_sql(tbl, jsonb_build_object('columns', columns), false);
	return jsonb_build_object('indexes', indexes::text, 'comparison', ringside.comparison_sql(tbl, to_jsonb(keys)),
		'runs_before', ringside.runs_before(tbl, 4, false),
		'batch', jsonb_build_object('table', tbl::text, 'root', tbl::text, 'columns', columns,
			'ids', jsonb_build_object('oid', tbl::oid::int8, 'table', ringside.quoted_name(tbl))),
		'take', format('select t.%I::text, %s, jsonb_build_object(%s) from only %s t where t.ctid = $1',
			ringside.shard_by(tbl), ringside.row_texts_sql(columns), highest, tbl),
		'trial', trial, 'path', ringside.owners_path(tbl),
		'name', format('ringside_trial_%s_%s', tbl::oid, to_hex(hashtextextended(trial, 0))),
		'types', types::text, 'type_names', types::regtype[]::text);
end $$;

-- find_unique_facts_once(table) is labelled IMMUTABLE for the same end as find_sound_once (42-commit.sql).
create or replace function ringside.find_unique_facts_once(tbl oid) returns jsonb
language plpgsql immutable as $$
begin
	return ringside.find_unique_facts(tbl);
end $$;

-- unique_facts(table) is find_unique_facts for the sharded tables (18-generate.sql), kept by each session.
--
-- The result is in a plan that has the table's OID as a constant, and so ends with any change of the table. It is right
-- for a table that the transaction has locked. CREATE INDEX CONCURRENTLY does not wait for that lock to begin, but it
-- does before the index takes rows, and the table is not usual until the index is valid.
create or replace function ringside.unique_facts(tbl oid) returns jsonb
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	if ringside.has_snapshot() then -- the session would keep what an old snapshot shows
		return null;
	end if;
	-- begin generated
	-- end generated
	return null;
end $$;

-- index_names(facts) is the present schema.name of each index.
create or replace function ringside.index_names(facts jsonb) returns text[]
language plpgsql stable as $$
declare
	idx oid;
	names text[];
begin
	foreach idx in array (facts->>'indexes')::oid[] loop
		names := names || coalesce(ringside.root_name(idx), '');
	end loop;
	return names;
end $$;

-- usual_facts(table, except) is unique_facts, if all the indexes are enforced.
create or replace function ringside.usual_facts(tbl regclass, excepted jsonb) returns jsonb
language plpgsql volatile as $$
declare
	facts jsonb := ringside.unique_facts(tbl);
begin
	if facts is null or excepted is null then
		return facts;
	end if;
	return case when not excepted ?| (ringside.index_names(facts) || ringside.root_name(tbl)) then facts end;
end $$;

-- take_usual(vnodes, request) is take_rows for a statement that has noted one row, which is in the share by its vnode.
create or replace function ringside.take_usual(bitmap bytea, request jsonb) returns jsonb
language plpgsql volatile as $$
declare
	noted text := current_setting('ringside.unique_rows', true);
	tbl regclass;
	facts jsonb;
	key text;
	texts text[];
	highest jsonb;
begin
	if request ? 'later' or (strpos(noted, ' ') = length(noted)) is not true
		or concat('0', current_setting('ringside.unique_rows_depth', true))::int > 0 then
		return null;
	end if;
	tbl := split_part(noted, ':', 1)::oid;
	facts := ringside.usual_facts(tbl, request->'except');
	if facts is null or (ringside.unique_obstacle(tbl, false)).what is not null then
		return null;
	end if;
	execute facts->>'take' into key, texts, highest using currtid2(tbl::text, rtrim(split_part(noted, ':', 2))::tid);
	-- get_bit counts the bits of a byte from its low end, and the bitmap from the high one.
	if key is null or get_bit(bitmap, ringside.vnode(key) # 7) = 0 or request->'here' ? key or request->'away' ? key then
		return null;
	end if;
	noted := set_config('ringside.unique_rows', '', true) || set_config('ringside.unique', 'over', true);
	return jsonb_build_object('batches', jsonb_build_array(
		jsonb_set(facts->'batch', '{ids,highest}', highest) || jsonb_build_object('rows', jsonb_build_array(texts))));
end $$;

-- prepare_trial(table, facts) prepares a table's trial in this session, in place of those of its earlier definitions.
create or replace function ringside.prepare_trial(tbl oid, facts jsonb) returns void
language plpgsql volatile as $$
declare
	earlier text;
begin
	for earlier in select s.name from pg_prepared_statements s where s.name ~ format('^ringside_trial_%s_', tbl) loop
		execute format('deallocate %I', earlier);
	end loop;
	execute format('prepare %I (jsonb) as %s', facts->>'name', facts->>'trial');
end $$;

-- passes_prepared_trial(batch) says that no index of the table refuses the rows. See try_rows.
--
-- Only the trial locks the table, so it reads the facts again afterwards. Otherwise:
--
--  1. The probe reads the facts.
--  2. A migration adds a BEFORE trigger, and commits.
--  3. The trigger changes the row of the trial, which then passes.
create or replace function ringside.passes_prepared_trial(batch jsonb) returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan as $$
declare
	tbl regclass;
	facts jsonb;
	path text;
	trial text;
begin
	tbl := to_regclass(batch->>'table'); -- here, since the handler does not cover the declarations
	facts := ringside.unique_facts(tbl);
	if facts is null or (facts->'runs_before')::boolean or facts->'batch'->'columns' <> batch->'columns'
		or (facts->>'types')::oid[]::regtype[]::text <> facts->>'type_names' -- a new name of a type ends no plan
		or not (has_table_privilege(tbl, 'insert') and has_table_privilege(tbl, 'delete'))
		or (ringside.unique_obstacle(tbl, false)).what is not null then
		return false;
	end if;
	trial := format('execute %I (%L)', facts->>'name', batch->'rows');
	path := set_config('search_path', facts->>'path', true);
	begin
		execute trial;
	exception when invalid_sql_statement_name then
		perform ringside.prepare_trial(tbl, facts);
		execute trial;
	end;
	return false;
exception when sqlstate 'RS104' then
	return (ringside.unique_facts(tbl) = facts) is true;
when lock_not_available or deadlock_detected then
	raise;
when others then
	return false;
end $$;

-- probe_usual(request) is the answer to a probe whose batches all pass their prepared trials. A client could replace a
-- prepared statement, which would then run as ringside's role. So the session must be a sidecar's own, and have the
-- rights of that role anyway.
create or replace function ringside.probe_usual(request jsonb) returns jsonb
language plpgsql volatile as $$
declare
	setting text;
begin
	if not request ? 'aside' or request ?| '{only,later}' or not pg_has_role(session_user, current_user, 'member') then
		return null;
	end if;
	-- The call is a transaction of its own, and leaves only dead rows. Its commit need wait for no disk and no standby.
	setting := set_config('synchronous_commit', 'off', true);
	for n in 0..jsonb_array_length(request->'batches') - 1 loop
		if not ringside.passes_prepared_trial(request->'batches'->n) then
			return null;
		end if;
	end loop;
	return '{}';
end $$;

select ringside.generate();
