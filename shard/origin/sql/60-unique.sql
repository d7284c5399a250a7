-- Unique and exclusion constraints that hold in the whole cluster (package internal/unique has the protocol). This file
-- describes the indexes, and notes the rows that get new values in them. 61-uniqueprobe.sql looks for those values,
-- and 66-uniquerefusal.sql refuses the writes for which it cannot.
--
-- A sidecar says by local settings what it wants of a statement, so a rollback to a savepoint takes all state back:
--   ringside.unique          note: rows are noted for the sidecar to take. refuse: it expects none, and the first one
--                            raises RS107. alone: likewise, unless this shard owns all rows. over: it has taken them,
--                            so a trigger that writes now is a deferred one
--   ringside.unique_scope    JSON. "except" lists the indexes and tables that are left alone, "fresh" the indexes in
--                            which the rows that the statement itself inserts cannot conflict
--   ringside.unique_tests    JSON: the results of unique_test so far
--   ringside.unique_rows     a stack of the noted rows, each as OID:ctid
--   ringside.unique_later    likewise, those that deferrable constraints must see again at the commit

-- shard_by(table) is the shard column of a table or partition; null if it is not sharded.
create or replace function ringside.shard_by(tbl regclass) returns name
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	zero constant bytea := decode('00', 'hex');
	arguments bytea := (select t.tgargs from pg_trigger t where t.tgrelid = tbl and t.tgname = 'ringside_guard');
begin
	if substr(arguments, 1, 1) = zero then
		return ringside.shard_column(tbl, convert_from(btrim(arguments, zero), getdatabaseencoding()));
	end if;
	return case when arguments is not null then ringside.stored_from(tbl) end;
end $$;

-- root_name(relation) is schema.name, unquoted, of a table or index or of the one that it is a partition of.
create or replace function ringside.root_name(rel regclass) returns text
language plpgsql stable as $$
begin
	return pg_catalog.array_to_string((pg_catalog.pg_identify_object_as_address('pg_catalog.pg_class'::pg_catalog.regclass,
		coalesce(pg_catalog.pg_partition_root(rel), rel), 0)).object_names, '.');
end $$;

-- unique_indexes(table, except, assumed) lists the unique and exclusion indexes of one sharded table or partition. A
-- table without the guard counts as sharded by the column assumed, unless that is null.
--   crosses   rows with different shard keys can conflict in it
--   enforced  it crosses, and neither it nor its table is in except
--   columns   those that its keys, expressions and predicate use. pg_depend lacks a use of the whole row.
drop function if exists ringside.unique_indexes(regclass, jsonb); -- before version 18
create or replace function ringside.unique_indexes(tbl regclass, excepted jsonb, assumed text default null)
returns table (idx regclass, name name, root text, crosses boolean, enforced boolean, exclusion boolean,
	can_defer boolean, deferred boolean, columns name[])
language plpgsql stable rows 2 set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan as $$
declare
	shard_column name := coalesce(ringside.shard_by(tbl), assumed);
	table_excepted boolean := coalesce(excepted ? ringside.root_name(tbl), false);
begin
	for idx, name, exclusion, can_defer, deferred, crosses, columns in
		select x.indexrelid, (select c.relname from pg_class c where c.oid = x.indexrelid), x.indisexclusion,
			not x.indimmediate, coalesce(k.condeferred, false),
			not exists (select from generate_series(0, x.indnkeyatts - 1) n
				where x.indkey[n] = (select a.attnum from pg_attribute a where a.attrelid = tbl and a.attname = shard_column)
					and (select l.collisdeterministic from pg_collation l where l.oid = x.indcollation[n]) is not false
					and (x.indisunique or (select o.oprname = '=' from pg_operator o where o.oid = k.conexclop[n + 1]))),
			array(select a.attname from pg_attribute a where a.attrelid = tbl and a.attnum > 0 and not a.attisdropped
				and (a.attnum = any ((x.indkey::int2[])[0:x.indnkeyatts - 1])
					or strpos(concat(x.indexprs, x.indpred), ':varattno ' || a.attnum || ' ') > 0
					or strpos(concat(x.indexprs, x.indpred), ':varattno 0 ') > 0) order by a.attnum)
		from pg_index x left join lateral (select y.condeferred, y.conexclop from pg_constraint y
			where y.conrelid = tbl and y.conindid = x.indexrelid and y.contype in ('p', 'u', 'x') offset 0) k on true
		where x.indrelid = tbl and (x.indisunique or x.indisexclusion) and x.indisready and shard_column is not null
		order by x.indexrelid
	loop
		root := ringside.root_name(idx);
		enforced := crosses and not table_excepted and not coalesce(excepted ? root, false);
		return next;
	end loop;
end $$;

-- runs_before(table, events) says that a trigger or a rule of the application would act before a row is written. The
-- events are bits of pg_trigger.tgtype. With always, only those count that session_replication_role cannot mute.
create or replace function ringside.runs_before(tbl regclass, events int, always boolean) returns boolean
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	modes "char"[] := case when always then '{A,R}' else '{A,O}' end;
begin
	return exists (select from pg_trigger t where t.tgrelid = tbl and t.tgtype & 2 <> 0 and t.tgtype & events <> 0
			and t.tgenabled = any (modes) and t.tgname !~ '^ringside_')
		or exists (select from pg_rewrite w where w.ev_class = tbl and w.ev_enabled = any (modes)
			and events & case w.ev_type when '3' then 4 when '4' then 8 else 0 end <> 0);
end $$;

-- push_rows(stack, rows) and pop_rows(stack) keep a stack in settings. A row costs a copy of the top one, so each holds
-- about a thousand, which is also what one probe takes.
create or replace function ringside.push_rows(stack text, noted text) returns text
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	top text := concat(current_setting(stack, true), noted);
	depth text;
begin
	if octet_length(top) > 16000 and top <> noted then
		depth := concat('0', current_setting(stack || '_depth', true))::int + 1;
		depth := set_config(stack || '_' || set_config(stack || '_depth', depth, true), current_setting(stack), true);
		top := noted;
	end if;
	return set_config(stack, top, true);
end $$;

create or replace function ringside.pop_rows(stack text) returns text
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	top text := current_setting(stack, true);
	depth int := concat('0', current_setting(stack || '_depth', true));
begin
	perform set_config(stack, case when depth > 0 then current_setting(stack || '_' || depth) else '' end, true);
	perform set_config(stack || '_depth', (depth - 1)::text, true) where depth > 0;
	return top;
end $$;

-- unique_test(table, operation, nested) tells note_unique which rows matter: for INSERT all (true) or none (false), and
-- for UPDATE those that differ in one of an array of columns. The rules of 13-guard.sql apply.
create or replace function ringside.unique_test(tbl regclass, operation text, nested boolean) returns jsonb
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	scope jsonb := nullif(current_setting('ringside.unique_scope', true), '');
	facts jsonb := case when operation = 'INSERT' then ringside.usual_facts(tbl, scope->'except') end;
begin
	if facts is not null then
		return to_jsonb(nested or (facts->'runs_before')::boolean
			or (scope->'fresh' ?& ringside.index_names(facts)) is not true);
	elsif operation = 'INSERT' then
		return to_jsonb(exists (select from ringside.unique_indexes(tbl, scope->'except') i where i.enforced
			and (nested or (scope->'fresh' ? i.root) is not true or ringside.runs_before(tbl, 4, false))));
	end if;
	return coalesce((select jsonb_agg(distinct u.col)
		from ringside.unique_indexes(tbl, scope->'except') i, unnest(i.columns) u(col) where i.enforced), 'false');
end $$;

-- comparison_sql(table, columns) is a query that says whether the rows $1 and $2 differ in one of some columns. Any
-- role can set ringside.unique_tests, so nothing of that array is run but names of the table's columns.
create or replace function ringside.comparison_sql(tbl regclass, columns jsonb) returns text
language plpgsql stable as $$
begin
	return (
		select format('select record_image_ne(row(%s), row(%s))',
			string_agg(format('($1).%I', col), ', '), string_agg(format('($2).%I', col), ', '))
		from jsonb_array_elements_text(columns) col where ringside.has_column(tbl, col));
end $$;

create or replace function ringside.owns_all() returns boolean
language plpgsql volatile as $$
begin
	perform ringside.serves_all();
	return true;
exception when sqlstate 'RS002' or sqlstate 'RS004' then
	return false;
end $$;

-- note_unique() is the function of the trigger ringside_guard_unique. That names no column, which would keep
-- migrations from changing it.
create or replace function ringside.note_unique() returns trigger
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	mode text := current_setting('ringside.unique');
	nested boolean := pg_trigger_depth() > 1;
	tests jsonb;
	which text;
	test jsonb;
	comparison text;
	matters boolean;
begin
	if mode = 'over' and not nested then
		return null;
	elsif tg_op = 'UPDATE' then
		comparison := ringside.usual_facts(tg_relid,
			nullif(current_setting('ringside.unique_scope', true), '')::jsonb->'except')->>'comparison';
	end if;
	if comparison is null then
		tests := coalesce(nullif(current_setting('ringside.unique_tests', true), ''), '{}');
		which := concat(tg_relid, tg_op, nested);
		test := tests->which;
		if test is null then
			test := ringside.unique_test(tg_relid, tg_op, nested);
			which := set_config('ringside.unique_tests', (tests || jsonb_build_object(which, test))::text, true);
		end if;
		matters := test <> 'false';
		if matters and tg_op = 'UPDATE' then
			comparison := ringside.comparison_sql(tg_relid, test);
		end if;
	end if;
	if comparison is not null then
		execute comparison into matters using old, new;
	end if;
	if not matters then
		return null;
	elsif mode in ('refuse', 'alone') then
		if mode = 'alone' and ringside.owns_all() then
			return null;
		end if;
		raise exception 'the sidecar has to check this row on the other shards' using errcode = 'RS107';
	elsif mode = 'over' then
		raise feature_not_supported using hint = 'Make the trigger NOT DEFERRABLE.', message = format(
			'a deferred trigger cannot give %s a value that must be unique on all shards', tg_relid::regclass);
	end if;
	which := ringside.push_rows('ringside.unique_rows', concat(tg_relid, ':', new.ctid, ' '));
	return null;
end $$;

-- lacks_unique_trigger(table, except) says that a guarded table or partition needs the trigger and lacks it.
create or replace function ringside.lacks_unique_trigger(tbl regclass, excepted jsonb) returns boolean
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	if exists (select from pg_trigger t
		where t.tgrelid = tbl and t.tgname = 'ringside_guard_unique' and t.tgenabled in ('A', 'O')) then
		return false;
	end if;
	return exists (select from pg_trigger t where t.tgrelid = tbl and t.tgname = 'ringside_guard' and t.tgenabled <> 'D')
		and exists (select from ringside.unique_indexes(tbl, excepted) i where i.enforced);
end $$;

-- put_unique_trigger(table) puts it on a sharded table and its partitions. It runs as its caller, which must own them.
create or replace function ringside.put_unique_trigger(tbl regclass) returns void
language plpgsql volatile as $$
declare
	rel regclass;
begin
	execute pg_catalog.format('create or replace trigger ringside_guard_unique after insert or update on %s for each row
		when (pg_catalog.current_setting(''ringside.unique'', true) operator(pg_catalog.<>) '''')
		execute function ringside.note_unique()', tbl);
	for rel in select ringside.table_tree(tbl) loop
		execute pg_catalog.format('alter table only %s enable always trigger ringside_guard_unique', rel);
	end loop;
end $$;

-- watch_unique(scope) begins a statement whose rows are to be noted. scope is the JSON of ringside.unique_scope in
-- UTF-8, with the "mode", and the "relations" that the sidecar knows the statement to write: tables or indexes. It
-- fails if the write needs a probe and their trigger would not fire (refuse_unnoted).
create or replace function ringside.watch_unique(encoded bytea) returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	scope jsonb := convert_from(encoded, 'UTF8');
	rel regclass;
	tbl regclass;
begin
	for rel in select ringside.find_relation(r) from jsonb_array_elements_text(scope->'relations') r loop
		continue when rel is null;
		if ringside.has_snapshot() and not exists (select from pg_class c where c.oid = rel) then
			raise serialization_failure using hint = 'Repeat the transaction.',
				message = format('%s was created after this transaction''s snapshot', rel);
		end if;
		tbl := coalesce((select x.indrelid from pg_index x where x.indexrelid = rel), rel);
		if not exists (select from pg_trigger t where t.tgrelid = tbl and t.tgname = 'ringside_guard_unique'
			and (t.tgenabled = 'A'
				or t.tgenabled = 'O' and current_setting('session_replication_role') <> 'replica')) then
			perform ringside.refuse_unnoted(tbl, nullif(rel, tbl), scope);
		end if;
	end loop;
	perform set_config('ringside.unique', scope->>'mode', true), set_config('ringside.unique_scope', scope::text, true),
		set_config('ringside.unique_tests', '', true);
end $$;

-- unique_needs(except) lists the tables that lack their trigger, with their enforced indexes. The fix is empty if the
-- caller's role may add the trigger. It locks no table.
drop function if exists ringside.unique_needs(jsonb); -- before version 18 it had other columns
create or replace function ringside.unique_needs(excepted jsonb)
returns table (tbl regclass, indexes text, fix text)
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	return query
	select g.tgrelid::regclass, string_agg(distinct i.root, ', '),
		coalesce(min(ringside.ownership_fix(c.relowner)) filter (where not pg_has_role(c.relowner, 'usage')), '')
	from pg_trigger g cross join lateral ringside.table_tree(g.tgrelid) p(rel)
	cross join lateral (select x.relowner from pg_class x
		where x.oid = p.rel and x.relpersistence <> 't' and ringside.lacks_unique_trigger(p.rel, excepted) offset 0) c
	cross join lateral ringside.unique_indexes(p.rel, excepted) i
	where g.tgname = 'ringside_guard' and g.tgparentid = 0 and i.enforced group by 1;
end $$;

-- may_see_key(table, columns) says that the server would show its caller these values in the detail of an error.
create or replace function ringside.may_see_key(encoded bytea) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select coalesce(bool_and(not row_security_active(c.oid) and has_column_privilege(c.oid, k.col, 'select')), false)
	from (select convert_from(encoded, 'UTF8')::jsonb) v(of) join pg_class c on c.relname = v.of->>'table'
	join pg_namespace n on n.oid = c.relnamespace and n.nspname = v.of->>'schema',
		jsonb_array_elements_text(v.of->'columns') k(col)
$$;

-- portable_text(value) is the text of a value in the form that every session of every shard reads back alike.
create or replace function ringside.portable_text(value anyelement) returns text
language plpgsql stable strict set timezone = 'UTC' set datestyle = 'ISO, YMD' set intervalstyle = 'postgres'
	set extra_float_digits = 1 set bytea_output = 'hex' set lc_monetary = 'C' set search_path = pg_catalog, pg_temp as $$
begin
	return concat(value);
end $$;

-- proposed_rows(table, statement, columns, cells) computes some columns of the rows of an INSERT ... ON CONFLICT, as
-- the client and under its settings. A cell is null, d for the default, or v and a text. A volatile default stands for
-- a value that no row has. statement has the same conflict target, and is only planned; null: there is no target.
-- The result is JSON in UTF-8: the names of the arbiter indexes, and the rows as 61-uniqueprobe.sql takes them.
create or replace function ringside.proposed_rows(tbl regclass, statement text, columns text[], cells text[])
returns bytea language plpgsql volatile as $$
declare
	planned pg_catalog.jsonb;
	given pg_catalog.text;
	whole pg_catalog.text;
	proposed pg_catalog.jsonb;
begin
	if statement is not null then
		execute pg_catalog.concat('explain (format json) ', statement) into planned;
	end if;
	select pg_catalog.string_agg(pg_catalog.format(
			'case when $1[n][%1$s] = ''d'' then (%3$s) when $1[n][%1$s] is not null
				then pg_catalog.substr($1[n][%1$s], 2)::%2$s end as %4$I', c.n, t.name,
			case when a.attgenerated = '' and not exists (
				select from pg_catalog.regexp_matches(f.adbin::text, ':funcid ([0-9]+)', 'g') m
				join pg_catalog.pg_proc p on p.oid = m[1]::oid and p.provolatile = 'v') and f.adbin is not null
			then pg_catalog.format('(%s)::%s', pg_catalog.pg_get_expr(f.adbin, tbl), t.name) else 'null' end,
			a.attname), ', '),
		pg_catalog.string_agg(pg_catalog.format('ringside.portable_text(%s)', case when a.attgenerated = ''
			then pg_catalog.quote_ident(a.attname) else pg_catalog.pg_get_expr(f.adbin, tbl) end), ', ' order by c.n)
		into given, whole
	from pg_catalog.unnest(columns) with ordinality c(name, n)
	join pg_catalog.pg_attribute a on a.attrelid = tbl and a.attname = c.name
	left join pg_catalog.pg_attrdef f on f.adrelid = tbl and f.adnum = a.attnum,
		pg_catalog.format_type(a.atttypid, a.atttypmod) t(name);
	execute pg_catalog.format('select pg_catalog.jsonb_agg(array[%s] order by ringside_n)
		from (select n as ringside_n, %s from pg_catalog.generate_subscripts($1, 1) n) g', whole, given)
		into proposed using cells;
	return pg_catalog.convert_to(pg_catalog.jsonb_build_object('rows', proposed,
		'arbiters', pg_catalog.jsonb_path_query_first(planned, '$.**."Conflict Arbiter Indexes"'))::text, 'UTF8');
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.note_unique(), ringside.watch_unique(bytea), ringside.may_see_key(bytea),
	ringside.portable_text(anyelement), ringside.proposed_rows(regclass, text, text[], text[]) to public;
