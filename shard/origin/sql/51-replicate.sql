-- How the SQL endpoint takes the changes of reference tables to their copies (50-reference.sql), in the sessions of
-- the client's transaction:
--
--   1. home:    write_references(), the client's statement, take_references()
--   2. copies:  stage_references(chunk) for each chunk, then apply_references()
--
-- A copy is written as the client's role. As ringside's role it would run the functions of other roles' domains,
-- indexes and triggers, and any role could change any reference table.

-- reference_columns(table) must be the same on all shards, since a row's text has no names in it.
create or replace function ringside.reference_columns(tbl regclass) returns text
language sql stable set search_path = pg_catalog, pg_temp set quote_all_identifiers = off as $$
	select string_agg(format('%I %s', a.attname, format_type(a.atttypid, a.atttypmod)), ', ' order by a.attnum)
	from pg_attribute a where a.attrelid = tbl and a.attnum > 0 and not a.attisdropped
$$;

-- has_lock(table, modes) says that this transaction has such a lock. It goes through the locks of all sessions.
create or replace function ringside.has_lock(tbl oid, modes text[]) returns boolean
language sql volatile set search_path = pg_catalog, pg_temp as $$
	select exists (select from pg_locks l where l.pid = pg_backend_pid() and l.relation = tbl and l.mode = any(modes))
$$;

-- net_references() gives each row that the statement has changed once, as it was before and as it is now. The order of
-- the notes does not tell that: the application's AFTER trigger may change a row before its first change is noted.
-- OFFSET 0 leaves the planner only the index of each lookup, whatever the statistics of a table that is mostly empty.
create or replace function ringside.net_references() returns table (tbl oid, n bigint, old_row text, new_row text)
language sql stable set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
	with recursive chain as (
		select c.xid, c.tbl, c.n, c.old_row, c.new_row, c.new_place, 1 as version
		from ringside.reference_change c
		where c.xid = pg_current_xact_id_if_assigned() and not exists (
			select from (select * from ringside.reference_change p where p.new_place = c.old_place offset 0) p
			where (p.xid, p.tbl) = (c.xid, c.tbl) offset 0)
		union all
		select c.xid, c.tbl, c.n, c.old_row, s.new_row, s.new_place, c.version + 1
		from chain c
		cross join lateral (select * from ringside.reference_change s where s.old_place = c.new_place offset 0) s
		where (s.xid, s.tbl) = (c.xid, c.tbl)
	)
	select distinct on (c.tbl, c.n) c.tbl, c.n, c.old_row, c.new_row from chain c order by c.tbl, c.n, c.version desc
$$;

-- check_noted(tables, owners) raises an error if the transaction has written a reference table whose copies would not
-- follow, because a migration has made it anew or disabled its triggers. tables are those that the sidecar takes for
-- reference tables, as schema.table, and owners the other shards that have rows. A sidecar repairs such a table, but
-- not while the migration's own transaction lasts.
create or replace function ringside.check_noted(tables text[], owners text[]) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	broken regclass;
begin
	select t.tbl into broken
	from (
		select c.oid, owners from unnest(tables) u(name)
		join pg_class c on c.relname = substr(u.name, strpos(u.name, '.') + 1)::name
			and c.relnamespace = to_regnamespace(quote_ident(split_part(u.name, '.', 1)))
		where owners <> '{}'
		union all
		select distinct c.tbl::oid, '{}'::text[] from ringside.reference_copy c
	) t(tbl, needed)
	where case when ringside.reference_kind(t.tbl) is distinct from 'home'
			or not t.needed <@ array(select c.shard from ringside.reference_copy c where c.tbl = t.tbl)
		then ringside.has_lock(t.tbl, '{RowExclusiveLock}') end;
	if found then
		raise exception 'reference table % lacks its triggers or a copy, so not every shard would get the change', broken
			using hint = format('Commit the migration, and run ringside table reference %s.', broken), errcode = case
				when ringside.has_lock(broken, '{ShareRowExclusiveLock,AccessExclusiveLock}') then '0A000'
				else 'RS001' end;
	end if;
end $$;

-- take_references(tables, owners) ends the state 'write', and returns the changes in chunks of about 256 kB. A chunk
-- is JSON, for one table. shards is a JSON array of those that have a copy of it. For the arguments see check_noted.
-- Every bytea is UTF-8, so that the client's encoding does not matter.
create or replace function ringside.take_references(tables bytea[], owners bytea[])
returns table (shards bytea, chunk bytea)
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp
	set enable_seqscan = off set jit = off as $$
begin
	perform set_config('ringside.reference', '', true), ringside.check_noted(
		array(select convert_from(t, 'UTF8') from unnest(tables) t),
		array(select convert_from(o, 'UTF8') from unnest(owners) o));
	return query
	select convert_to(listed.shards::text, 'UTF8'), convert_to(json_build_object(
		'schema', s.nspname, 'table', t.relname, 'columns', ringside.reference_columns(t.oid),
		'xid', pg_current_xact_id()::text, 'snapshot', pg_current_snapshot()::text, 'rows', g.rows)::text, 'UTF8')
	from (
		select r.tbl, json_agg(json_build_array(r.n, r.old_row, r.new_row)) as rows
		from (
			select c.*, sum(32 + coalesce(octet_length(c.old_row), 0) + coalesce(octet_length(c.new_row), 0))
				over (order by c.tbl, c.n) / 262144 as part
			from ringside.net_references() c where c.old_row is not null or c.new_row is not null
			order by c.tbl, part -- so that the groups are made one at a time
		) r group by r.tbl, r.part
	) g
	join pg_class t on t.oid = g.tbl join pg_namespace s on s.oid = t.relnamespace
	cross join lateral (select json_agg(c.shard) from ringside.reference_copy c where c.tbl = g.tbl) listed(shards)
	where listed.shards is not null;
	delete from ringside.reference_change c where c.xid = pg_current_xact_id_if_assigned();
end $$;

-- await_references(snapshot) waits for the writers of this shard's copies that have ended in a snapshot of the home
-- shard. Each holds an advisory lock that is named after its transaction there. Row locks order all other writers,
-- on the home shard first, but not these:
--   1. A inserts a row, and commits on the home shard. It is still prepared here.
--   2. B updates that row on the home shard.
--   3. B does not find the row here.
create or replace function ringside.await_references(home pg_snapshot) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	perform pg_advisory_xact_lock_shared(k.key)
	from pg_locks l cross join lateral (select l.classid::bigint << 32 | l.objid::bigint) k(key)
	where l.locktype = 'advisory' and l.objsubid = 1 and l.mode = 'ExclusiveLock' and k.key >> 48 = x'5253'::int
		and l.database = (select d.oid from pg_database d where d.datname = current_database())
		and pg_visible_in_snapshot((k.key & x'ffffffffffff'::bigint)::text::xid8, home);
end $$;

-- stage_references(chunk) keeps a chunk for apply_references.
create or replace function ringside.stage_references(chunk bytea) returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	given jsonb := convert_from(chunk, 'UTF8');
	name text := format('%I.%I', given->>'schema', given->>'table');
	tbl regclass := to_regclass(name);
begin
	perform pg_advisory_xact_lock(x'5253'::bigint << 48 | (given->>'xid')::bigint);
	perform ringside.await_references((given->>'snapshot')::pg_snapshot);
	if ringside.reference_kind(tbl) is distinct from 'copy' then
		perform ringside.refuse_copy(name, 'is missing, or its triggers are');
	end if;
	-- The catalog is read below, and must be what the statement will find.
	execute format('lock table only %s in row exclusive mode', tbl);
	perform pg_current_xact_id();
	if ringside.has_snapshot() and (select ringside.superseded(c.xmax) from pg_class c where c.oid = tbl) then
		raise exception 'could not serialize access due to a concurrent change of table %', tbl using errcode = '40001';
	elsif ringside.reference_columns(tbl) <> given->>'columns' then
		perform ringside.refuse_copy(name, 'has other columns than on the home shard');
	end if;
	perform ringside.check_reference(tbl), ringside.mute_reference(tbl); -- a migration may have added a trigger
	insert into ringside.reference_change (n, tbl, old_row, new_row)
	select (r->>0)::bigint, tbl, r->>1, r->>2 from jsonb_array_elements(given->'rows') r;
end $$;

-- refuse_copy(table, what) raises that a copy cannot take a change. An old snapshot may be all that is wrong.
create or replace function ringside.refuse_copy(tables text, what text) returns void
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
	raise exception 'the copy of reference table % %', tables, what
		using errcode = case when ringside.has_snapshot() then '40001' else '55000' end,
		hint = 'If this lasts, make the table alike on every shard, and run ringside table reference again.';
end $$;

-- change_kind(old, new) orders the changes so that a unique value is given up before another row takes it.
create or replace function ringside.change_kind(old_row text, new_row text) returns int
language sql immutable as $$
	select case when new_row is null then 1 when old_row is null then 3 else 2 end
$$;

-- staged_rows(table, kind) returns this transaction's changes of one kind, in the order of the home shard.
create or replace function ringside.staged_rows(tbl oid, kind int) returns table (old_row text, new_row text)
language sql stable security definer set search_path = pg_catalog, pg_temp as $$
	select c.old_row, c.new_row from ringside.reference_change c
	where c.xid = pg_current_xact_id_if_assigned() and c.tbl = staged_rows.tbl
		and ringside.change_kind(c.old_row, c.new_row) = kind
	order by c.n
$$;

-- reference_rows(null::table, table, kind) is staged_rows in the table's type. It runs as its caller. The settings are
-- for reading the texts only: the triggers of sharded tables that a cascade reaches must see the client's.
create or replace function ringside.reference_rows(sample anyelement, tbl oid, kind int)
returns table (old_row anyelement, new_row anyelement)
language plpgsql stable set datestyle = 'ISO, YMD' set intervalstyle = 'postgres' set lc_monetary = 'C'
	set array_nulls = on set xmloption = content as $$
begin
	return query execute pg_catalog.format(
		'select r.old_row::%1$s, r.new_row::%1$s from ringside.staged_rows($1, $2) r',
		pg_catalog.pg_typeof(sample)) using tbl, kind;
end $$;

-- change_statement(table, kind) is the statement that makes the staged changes of one kind. UPDATE cannot give a value
-- to a column GENERATED ALWAYS AS IDENTITY, so it leaves out a row in which that has changed, and the count is wrong.
create or replace function ringside.change_statement(tbl regclass, kind int) returns text
language sql stable set search_path = pg_catalog, pg_temp as $$
	select case kind
		when 1 then format('delete from only %s t using %s where %s', tbl, source, key)
		when 2 then format('update only %s t set %s from %s where %s%s', tbl, assignments, source, key, identities)
		else format('insert into %s (%s) overriding system value select %s from %s', tbl, names, news, source) end
	from format('ringside.reference_rows(null::%s, %s::pg_catalog.oid, %s) s',
		(select c.reltype::regtype from pg_class c where c.oid = tbl), tbl::oid, kind) as source,
	(
		select string_agg(format('t.%1$I operator(%2$s.%3$s) (s.old_row).%1$I',
			a.attname, o.oprnamespace::regnamespace, o.oprname), ' and ') as key
		from pg_index x cross join lateral unnest(x.indkey::smallint[], x.indclass::oid[]) k(num, class)
		join pg_attribute a on a.attrelid = tbl and a.attnum = k.num
		join pg_opclass c on c.oid = k.class
		join pg_amop m on (m.amopfamily, m.amoplefttype, m.amoprighttype) = (c.opcfamily, c.opcintype, c.opcintype)
		-- A key WITHOUT OVERLAPS has a GiST index, whose strategy 3 is not equality.
		join pg_operator o on o.oid = m.amopopr and case when x.indisexclusion then o.oprname = '=' else m.amopstrategy = 3 end
		where x.indrelid = tbl and x.indisprimary
	) k, (
		select string_agg(format('%I', a.attname), ', ' order by a.attnum) as names,
			string_agg(format('(s.new_row).%I', a.attname), ', ' order by a.attnum) as news,
			string_agg(format('%1$I = (s.new_row).%1$I', a.attname), ', ')
				filter (where a.attidentity <> 'a') as assignments,
			string_agg(format(' and t.%1$I operator(pg_catalog.=) (s.new_row).%1$I', a.attname), '')
				filter (where a.attidentity = 'a') as identities
		from pg_attribute a where a.attrelid = tbl and a.attnum > 0 and not a.attisdropped and a.attgenerated = ''
	) a
$$;

-- staged_statement() is one statement that makes all staged changes and returns their number, and what that should be.
create or replace function ringside.staged_statement(out statement text, out changes bigint, out tables text)
language sql stable security definer set search_path = pg_catalog, pg_temp as $$
	select format('with %s select %s',
			string_agg(format('%I as (%s returning 1)', g.name, ringside.change_statement(g.tbl, g.kind)), ', '),
			string_agg(format('(select pg_catalog.count(*) from %I)', g.name),
				' operator(pg_catalog.+) ' order by g.kind)),
		sum(g.changes)::bigint, string_agg(distinct g.tbl::regclass::text, ' or ')
	from (
		select c.tbl, k.kind, format('change_%s_%s', c.tbl, k.kind) as name, count(*) as changes
		from ringside.reference_change c cross join lateral ringside.change_kind(c.old_row, c.new_row) k(kind)
		where c.xid = pg_current_xact_id_if_assigned() group by c.tbl, k.kind
	) g
$$;

-- forget_references() ends the state 'apply', and returns how many rows of reference tables were changed in it.
create or replace function ringside.forget_references() returns bigint
language sql volatile security definer set search_path = pg_catalog, pg_temp as $$
	delete from ringside.reference_change c where c.xid = pg_current_xact_id_if_assigned();
	select set_config('ringside.reference', '', true);
	select current_setting('ringside.reference_rows')::bigint
$$;

-- change_copies(before_cascades) makes the staged changes as its caller, in one statement, so that foreign keys are
-- checked and cascade only when all copies are final. A cascade then finds sharded rows only. If it has changed a
-- reference table nonetheless, the home shard did not, or did otherwise. before_cascades is an SQL expression that is
-- evaluated when the rows of the copies are changed.
--
-- The planner's settings make it take the staged rows in their order, in which no unique value was there twice.
create or replace function ringside.change_copies(before_cascades text) returns void
language plpgsql volatile
	set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off set jit = off as $$
declare
	staged record := ringside.staged_statement();
	made bigint;
	ignored pg_catalog.text;
begin
	perform ringside.hold_references('apply');
	execute pg_catalog.concat(staged.statement, ', ', before_cascades) into made, ignored;
	if made operator(pg_catalog.<>) staged.changes then
		perform ringside.refuse_copy(staged.tables, 'lacks a changed row, or the row''s identity column was changed');
	elsif ringside.forget_references() operator(pg_catalog.<>) made then
		raise exception 'a cascade or a trigger would change a reference table on one shard only'
			using errcode = '0A000', hint = 'Do not give a referenced key to another row in the statement that frees '
				'it, and write no reference table in the trigger of a sharded table.';
	end if;
end $$;

-- apply_references() waits for locks as the client would.
create or replace function ringside.apply_references() returns void
language sql volatile as $$
	select ringside.change_copies('null')
$$;

-- try_references(client_timeout) changes nothing and returns false if a row of a copy stays locked for a moment.
-- Cascades wait under the client's lock_timeout, since one server holds the parent meanwhile too.
create or replace function ringside.try_references(client_timeout pg_catalog.text) returns pg_catalog.bool
language plpgsql volatile set lock_timeout = '20ms' as $$
declare
	began pg_catalog.timestamptz := pg_catalog.clock_timestamp();
	waited interval;
begin
	perform ringside.change_copies(pg_catalog.format('pg_catalog.set_config(''lock_timeout'', %L, true)', client_timeout));
	return true;
exception when lock_not_available then
	waited := pg_catalog.clock_timestamp() - began;
	if waited < '20ms' or waited >= nullif(client_timeout, '0')::interval then -- the limit was not this function's
		raise;
	end if;
	return false;
end $$;

-- await_copies() waits for the rows of the staged changes, and frees them before any cascade runs, so that waiters do
-- not keep each other's tries failing. The home shard has undone the changes, so they may no longer fit: the caller's
-- next attempt gets any error that stands.
create or replace function ringside.await_copies() returns void
language plpgsql volatile as $$
begin
	perform ringside.change_copies('ringside.unchanged(false)');
exception
	when lock_not_available or deadlock_detected then
		raise;
	when others then
		null;
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.take_references(bytea[], bytea[]), ringside.stage_references(bytea),
	ringside.refuse_copy(text, text), ringside.staged_rows(oid, int), ringside.reference_rows(anyelement, oid, int),
	ringside.staged_statement(), ringside.forget_references(), ringside.apply_references(),
	ringside.change_copies(text), ringside.try_references(text), ringside.await_copies() to public;
