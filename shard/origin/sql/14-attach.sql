-- Putting the guard on a table and taking it off. These functions run as their caller, which must own the table. They
-- wait for their locks as long as the session allows; package mover takes the locks first, in short attempts. Those
-- that run DDL keep the caller's search path, on which the application's event triggers and index functions may rely.

-- check_name(table) raises an error for a table that the cluster's records, which have schema.name, cannot name.
create or replace function ringside.check_name(tbl regclass) returns void
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	if exists (select from pg_class c join pg_namespace n on n.oid = c.relnamespace
		where c.oid = tbl and strpos(n.nspname || c.relname, '.') > 0) then
		raise exception 'ringside cannot take table %, because its name or that of its schema has a dot: rename it', tbl
			using errcode = '42602';
	end if;
end $$;

-- check_table(table, column) raises why a table cannot be sharded by a column. It changes nothing.
create or replace function ringside.check_table(tbl regclass, shard_by name) returns void
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	c pg_class := (select x from pg_class x where x.oid = tbl);
	stored boolean := ringside.has_column(tbl, 'ringside_vnode');
	present name;
	unfit text := ringside.unfit_column(tbl, shard_by);
begin
	perform ringside.check_name(tbl);
	-- Even to plan a query of sharded_table takes milliseconds.
	if stored or exists (select from pg_trigger t where t.tgrelid = tbl and t.tgname = 'ringside_guard') then
		present := coalesce(
			(select s.shard_by from ringside.sharded_table s where s.tbl = check_table.tbl), ringside.stored_from(tbl));
	end if;
	if c.relkind not in ('r', 'p') or c.relpersistence = 't' then
		raise exception '% is not a permanent table: only those can be sharded', tbl using errcode = '42809';
	elsif c.relispartition and not (stored and present is not null and ringside.guard_root(tbl) = tbl) then
		raise exception 'table % is a partition: shard table % instead', tbl, pg_partition_root(tbl)
			using errcode = '42809';
	elsif c.relkind = 'r' and not stored and exists (
		select from pg_inherits h where tbl in (h.inhrelid, h.inhparent)) then
		raise exception 'table % takes part in inheritance: use declarative partitions, or end it by NO INHERIT', tbl
			using errcode = '42809';
	elsif not exists (select from pg_attribute a where a.attrelid = tbl and a.attname = shard_by and a.attnum > 0) then
		raise exception 'table % has no column %', tbl, shard_by using errcode = '42703';
	elsif ringside.index_key(tbl) is null then
		raise exception 'table % has no primary key: add one, since rows are moved by it', tbl using errcode = '42704';
	elsif present <> shard_by then
		raise exception 'table % is sharded by column % already, not by %: detach it first', tbl, present, shard_by
			using errcode = '42P16';
	elsif stored and ringside.stored_from(tbl) is null then
		raise exception 'column ringside_vnode of table % is not ringside.vnode(%::text): rename or drop it',
			tbl, shard_by using errcode = '42P16';
	elsif not stored and unfit is not null then
		raise exception 'column % of table % %', shard_by, tbl, unfit using errcode = '42804';
	end if;
end $$;

-- guard_truncation(table) puts the trigger for TRUNCATE on one table. Partitions do not get it from their parent.
create or replace function ringside.guard_truncation(tbl regclass) returns void
language plpgsql volatile as $$
begin
	if not exists (select from pg_catalog.pg_trigger t
		where t.tgrelid = tbl and t.tgname = 'ringside_guard_truncate' and t.tgenabled = 'A') then
		execute pg_catalog.format('create or replace trigger ringside_guard_truncate before truncate on %s
			for each statement execute function ringside.guard_truncate()', tbl);
		execute pg_catalog.format('alter table only %s enable always trigger ringside_guard_truncate', tbl);
	end if;
end $$;

-- has_guard(table, arguments) says that the row guard has those arguments, and fires always in every partition.
create or replace function ringside.has_guard(tbl regclass, arguments text[]) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select not exists (select from ringside.table_tree(tbl) p(rel) where not exists (
		select from ringside.row_guard(p.rel) r
		where (r.paired or not r.split) and r.func = 'ringside.guard()'::regprocedure and r.arguments = (
			select string_agg(convert_to(a.word, getdatabaseencoding()) || decode('00', 'hex'), '' order by a.n)
			from unnest(has_guard.arguments) with ordinality as a(word, n))))
$$;

-- guards_at_once() and guards_at_commit(table) are the conditions of the pair (11-tables.sql). The endpoint's sessions
-- are those that have the setting ringside.endpoint: they can change it, but not make it null. ringside.loading has the
-- OIDs of the tables that a load (16-load.sql) or a plain write spares the guard, with commas between.
--
-- The server parses a trigger's condition anew for each statement. Written out, these two would take more instructions
-- than a whole UPDATE of one row. They are labelled IMMUTABLE so that it calls them once, and not for each row.
-- But a load can end between two rows, by SET CONSTRAINTS in the application's code. So during a load guards_at_commit
-- is null for a spared table, which leaves each row to load_ended().
create or replace function ringside.guards_at_once() returns pg_catalog.bool
language plpgsql immutable as $$
begin
	return pg_catalog.current_setting('ringside.endpoint', true) is null
		and (pg_catalog.current_setting('ringside.mover', true) operator(pg_catalog.=) 'on') is not true;
end $$;

create or replace function ringside.guards_at_commit(tbl pg_catalog.regclass) returns pg_catalog.bool
language plpgsql immutable as $$
begin
	return case
		when pg_catalog.current_setting('ringside.endpoint', true) is null then false
		when pg_catalog.strpos(pg_catalog.concat(',', pg_catalog.current_setting('ringside.loading', true), ','),
			pg_catalog.concat(',', tbl::pg_catalog.oid, ',')) operator(pg_catalog.=) 0 then true
		when pg_catalog.current_setting('ringside.load_open', true) operator(pg_catalog.=) 'on' then null
		else false
	end;
end $$;

-- load_ended() says that check_load has run since begin_load. The server inlines it.
create or replace function ringside.load_ended() returns pg_catalog.bool
language sql stable as $$
	select (pg_catalog.current_setting('ringside.load_open', true) operator(pg_catalog.=) 'on') is not true
$$;

-- Default privileges may withhold this, which every writer needs.
grant execute on function ringside.guards_at_once(), ringside.guards_at_commit(regclass), ringside.load_ended()
	to public;

-- put_guard(table, arguments, pair) makes the row guard anew: one trigger, or the pair.
create or replace function ringside.put_guard(tbl regclass, keys text[], pair boolean) returns void
language plpgsql volatile as $$
declare
	arguments text := (select pg_catalog.string_agg(pg_catalog.quote_literal(k), ', ') from pg_catalog.unnest(keys) k);
	rel regclass;
begin
	execute pg_catalog.format('create or replace trigger ringside_guard
		after insert or update or delete on %s for each row when (%s) execute function ringside.guard(%s)',
		tbl, case when pair then 'ringside.guards_at_once()'
			else 'pg_catalog.current_setting(''ringside.mover'', true) is distinct from ''on''' end, arguments);
	-- A constraint trigger cannot be replaced, and to drop it blocks readers too. So one that is right is kept.
	if exists (select from pg_catalog.pg_trigger d join pg_catalog.pg_trigger t using (tgrelid)
		where tgrelid = tbl and d.tgname = 'ringside_guard_deferred' and t.tgname = 'ringside_guard'
			and (d.tgfoid, d.tgtype, d.tgargs) <> (t.tgfoid, t.tgtype, t.tgargs)) then
		execute pg_catalog.format('drop trigger ringside_guard_deferred on %s', tbl);
	end if;
	if pair and not exists (
		select from pg_catalog.pg_trigger d where d.tgrelid = tbl and d.tgname = 'ringside_guard_deferred') then
		execute pg_catalog.format('create constraint trigger ringside_guard_deferred
			after insert or update or delete on %s deferrable initially deferred for each row
			when (coalesce(ringside.guards_at_commit(%L), ringside.load_ended()))
			execute function ringside.guard(%s)', tbl, tbl, arguments);
	end if;
	for rel in select ringside.table_tree(tbl) loop
		execute pg_catalog.format('alter table only %s enable always trigger ringside_guard %s',
			rel, case when pair then ', enable always trigger ringside_guard_deferred' end);
	end loop;
end $$;

-- guarded(table, arguments) puts the triggers on a table and its partitions, so that they fire in every session.
-- What is right already is neither changed nor locked. The index owner_away shows that an SQL endpoint uses this shard:
-- the pair then comes at once, before an open transaction can keep a sidecar from locking the table for it.
create or replace function ringside.guarded(tbl regclass, keys text[]) returns void
language plpgsql volatile as $$
begin
	if not ringside.has_guard(tbl, keys) then
		perform ringside.put_guard(tbl, keys, pg_catalog.to_regclass('ringside.owner_away') is not null or exists (
			select from pg_catalog.pg_trigger d where d.tgrelid = tbl and d.tgname = 'ringside_guard_deferred'));
	end if;
	perform ringside.guard_truncation(p.rel) from ringside.table_tree(tbl) p(rel);
	perform ringside.generate();
end $$;

-- undeferred() lists the sharded tables whose guard is yet to become the pair, with its arguments. It takes no lock on
-- them. A table on which ringside_guard was disabled is left to its owner, and to `ringside table shard`.
create or replace function ringside.undeferred() returns table (tbl regclass, arguments text[])
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	lacking oid[] := array(
		select t.tgrelid from pg_trigger t
		where t.tgname = 'ringside_guard' and t.tgparentid = 0 and (
			select bool_and(r.func is not null) and not bool_and(r.split and r.paired)
			from ringside.table_tree(t.tgrelid) p(rel) left join ringside.row_guard(p.rel) r on true));
begin
	if lacking = '{}' then
		return; -- each sidecar polls, and even to plan a query of sharded_table takes milliseconds
	end if;
	return query
	select s.tbl, case when s.stored then ringside.key_columns(s.tbl) else array['', s.shard_by::text] end
	from ringside.sharded_table s
	where s.tbl::oid = any(lacking) and s.shard_by is not null and exists (select from ringside.primary_key(s.tbl));
end $$;

-- defer_guard(table) makes the pair of a table that is listed there. The caller has locked the table.
create or replace function ringside.defer_guard(tbl regclass) returns void
language sql volatile as $$
	select ringside.put_guard(u.tbl, u.arguments, true) from ringside.undeferred() u where u.tbl = defer_guard.tbl
$$;

-- guard_arguments(table, column) gives the arguments of a table's row trigger: see 11-tables.sql.
create or replace function ringside.guard_arguments(tbl regclass, shard_by name) returns text[]
language sql stable set search_path = pg_catalog, pg_temp as $$
	select case when ringside.has_column(tbl, 'ringside_vnode') then ringside.key_columns(tbl)
		else array['', shard_by::text] end
$$;

-- renew_guard(table) replaces a pair that an earlier schema has made, whose conditions are written out. The caller has
-- locked the table against readers too.
create or replace function ringside.renew_guard(tbl regclass) returns void
language plpgsql volatile as $$
declare
	shard_by name := (select s.shard_by from ringside.sharded_table s where s.tbl = renew_guard.tbl and s.guarded);
begin
	if shard_by is not null and ringside.at_rest() then
		execute pg_catalog.format('drop trigger if exists ringside_guard_deferred on %s', tbl);
		perform ringside.put_guard(tbl, ringside.guard_arguments(tbl, shard_by), true);
	end if;
end $$;

-- guard_table(table, column) puts the guard on a table, or repairs it. It adds no column and builds no index.
create or replace function ringside.guard_table(tbl regclass, shard_by name) returns void
language plpgsql volatile as $$
declare
	owner regrole := (select c.relowner from pg_catalog.pg_class c where c.oid = tbl);
begin
	perform ringside.check_table(tbl, shard_by);
	perform ringside.guarded(tbl, ringside.guard_arguments(tbl, shard_by));
	-- ALTER COLUMN TYPE parses the definition of the vnode index again, as the table's owner.
	if not pg_catalog.has_schema_privilege(owner::oid, 'ringside', 'usage') then
		perform pg_catalog.pg_advisory_xact_lock(x'52530003'::int, 0); -- of two grants at once, one would fail
		execute pg_catalog.format('grant usage on schema ringside to %s', owner);
	end if;
end $$;

-- attach(table, column) shards a table by a stored generated column ringside_vnode, with an index on that and the
-- primary key. It rewrites the table the first time. It may be repeated.
create or replace function ringside.attach(tbl regclass, shard_by name) returns void
language plpgsql volatile as $$
declare
	present name;
begin
	perform ringside.check_name(tbl);
	if not exists (select from pg_catalog.pg_attribute a
		where a.attrelid = tbl and a.attname = shard_by and a.attnum > 0) then
		raise exception 'table % has no column %', tbl, shard_by using errcode = '42703';
	end if;
	if ringside.index_key(tbl) is null then
		raise exception 'table % has no primary key', tbl using errcode = '42704';
	end if;
	if not ringside.has_column(tbl, 'ringside_vnode') then
		-- A call that is still running may be adding the column, so look again with the lock.
		execute pg_catalog.format('lock table %s in access exclusive mode', tbl);
	end if;
	if not ringside.has_column(tbl, 'ringside_vnode') then
		present := (select s.shard_by from ringside.sharded_table s where s.tbl = attach.tbl);
		if present <> shard_by then
			raise exception 'table % is sharded by column % already, not by %: detach it first', tbl, present, shard_by
				using errcode = '42P16';
		end if;
		execute pg_catalog.format('alter table %s add column ringside_vnode int
			generated always as (ringside.vnode(%I::text)) stored', tbl, shard_by);
	elsif ringside.stored_from(tbl) is distinct from shard_by then
		raise exception 'column ringside_vnode of table % is not ringside.vnode(%::text)', tbl, shard_by
			using errcode = '42P16';
	end if;
	if not exists (select from ringside.vnode_indexes(tbl) i where i.shard_by is null and i.fits) then
		execute pg_catalog.format('create index on %s (ringside_vnode, %s)', tbl, ringside.index_key(tbl));
	end if;
	perform ringside.guarded(tbl, ringside.key_columns(tbl));
end $$;

-- vnode_column_used(table) says that something of the application depends on the column ringside_vnode. DROP COLUMN
-- would fail for a view, and take an index or a constraint along without a word.
create or replace function ringside.vnode_column_used(tbl regclass) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select exists (
		select from ringside.table_tree(tbl) p(rel)
		join pg_attribute a on a.attrelid = p.rel and a.attname = 'ringside_vnode'
		join pg_depend d on d.refclassid = 'pg_class'::regclass and d.refobjid = p.rel and d.refobjsubid = a.attnum
		where (d.classid, d.objid) not in (
			select 'pg_attrdef'::regclass, f.oid from pg_attrdef f where f.adrelid = p.rel and f.adnum = a.attnum
			union all
			select 'pg_class'::regclass, i.idx from ringside.vnode_indexes(p.rel) i where i.fits or i.own))
$$;

-- detach(table) takes the guard and ringside's indexes off a table, and the column ringside_vnode unless it is used.
create or replace function ringside.detach(tbl regclass) returns void
language plpgsql volatile as $$
declare
	statement text;
begin
	if ringside.guard_root(tbl) <> tbl then
		raise exception 'table % is a partition: detach table % instead', tbl, ringside.guard_root(tbl)
			using errcode = '42809';
	end if;
	for statement in
		select pg_catalog.format('drop trigger %I on %s', t.tgname, p.rel)
		from ringside.table_tree(tbl) p(rel) join pg_catalog.pg_trigger t on t.tgrelid = p.rel
		where t.tgname in ('ringside_guard', 'ringside_guard_deferred', 'ringside_guard_truncate', 'ringside_guard_unique')
			and t.tgparentid = 0
		union all
		select pg_catalog.format('drop index %s', i.idx)
		from ringside.table_tree(tbl) p(rel) cross join lateral ringside.vnode_indexes(p.rel) i
		join pg_catalog.pg_class c on c.oid = i.idx
		where not c.relispartition and (i.own or i.shard_by is null and i.fits and c.relname ~ 'ringside.*_idx[0-9]*$')
	loop
		execute statement;
	end loop;
	if ringside.stored_from(tbl) is not null and not ringside.vnode_column_used(tbl) then
		execute pg_catalog.format('alter table %s drop column ringside_vnode', tbl);
	end if;
end $$;
