-- Reference tables: the home shard has the original, and each other shard a copy. This file guards them and notes
-- their changes. 51-replicate.sql takes those to the copies. What runs as ringside's role follows 13-guard.sql.
--
-- A reference table has the triggers ringside_reference and ringside_reference_statement, whose argument is 'home' or
-- 'copy'. The local setting ringside.reference tells them what the SQL endpoint is doing:
--   write   a client's statement runs on the home shard, and its changes are noted
--   apply   those changes are made in the copies
--   define  DDL or TRUNCATE runs on every shard
--   alone   no table has a copy, and none can get one before the transaction ends

-- On the home shard: the other shards that have a complete copy of a table. Change it only after lock_references().
create table if not exists ringside.reference_copy (
	tbl regclass,
	shard text,
	primary key (tbl, shard)
);

-- One row, which lock_references() replaces, so that a transaction can tell that its snapshot has an old list.
create table if not exists ringside.reference_version (
	one boolean primary key default true check (one),
	version bigint not null default 0
);
insert into ringside.reference_version default values on conflict do nothing;

-- On a copy's shard: the application's triggers that mute_reference has disabled, and their former tgenabled.
create table if not exists ringside.muted_trigger (
	tbl regclass,
	name name,
	enabled "char" not null,
	primary key (tbl, name)
);

-- The changes of one statement, on their way from the home shard or into a copy. The transaction that writes a row
-- deletes it too. Unlike a notice, a row is taken back when a function catches an error.
do $$
begin
	if to_regclass('ringside.reference_change') is null then
		create unlogged table ringside.reference_change (
			xid xid8 not null default pg_catalog.pg_current_xact_id(),
			n bigint not null,
			tbl oid not null,
			old_row text, -- by row_text; null for an insertion
			new_row text, -- null for a deletion
			old_place tid, -- these link the versions of a row
			new_place tid
		);
		create index on ringside.reference_change (xid);
		create index on ringside.reference_change (old_place) where old_place is not null;
		create index on ringside.reference_change (new_place) where new_place is not null;
	end if;
end $$;

-- lock_references() waits for the transactions that write reference tables, and keeps new ones out until the caller's
-- transaction ends. It is for the home shard.
create or replace function ringside.lock_references() returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	perform pg_advisory_xact_lock(x'52530007'::int, 0);
	update ringside.reference_version set version = version + 1;
end $$;

-- hold_references(state) keeps ringside.reference_copy as it is until the transaction ends, and sets the state.
create or replace function ringside.hold_references(state text) returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform pg_advisory_xact_lock_shared(x'52530007'::int, 0);
	if ringside.has_snapshot() and not current_setting('transaction_read_only')::boolean then
		perform from ringside.reference_version for share; -- fails if the list has changed since the snapshot
	end if;
	perform set_config('ringside.reference', state, true), set_config('ringside.reference_rows', '0', true);
end $$;

-- write_references() lets the next statement write reference tables, and lists the copies that must follow.
create or replace function ringside.write_references() returns table (tbl regclass, shard text)
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform ringside.hold_references('write');
	return query select c.tbl, c.shard from ringside.reference_copy c;
end $$;

-- row_text(row) is a text that any session reads back as the same row, under the settings of reference_rows.
create or replace function ringside.row_text(r record) returns text
language plpgsql stable set search_path = pg_catalog, pg_temp set timezone = 'UTC' set datestyle = 'ISO, YMD'
	set intervalstyle = 'postgres' set extra_float_digits = 1 set bytea_output = 'hex' set lc_monetary = 'C'
	set quote_all_identifiers = off as $$
begin
	return concat(r);
end $$;

-- count_reference_row() counts the changed rows since the state was set.
create or replace function ringside.count_reference_row() returns bigint
language sql volatile as $$
	select pg_catalog.set_config('ringside.reference_rows',
		(pg_catalog.current_setting('ringside.reference_rows')::bigint operator(pg_catalog.+) 1)::pg_catalog.text,
		true)::bigint
$$;

-- guard_reference('home' or 'copy') notes a change that the SQL endpoint will take to the copies, and refuses others.
-- RS001 has the endpoint repeat the statement, since its sidecar may not know yet that this is a reference table.
create or replace function ringside.guard_reference() returns trigger
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	state text := current_setting('ringside.reference', true);
	home boolean := tg_argv[0] = 'home';
	writer name;
begin
	if state = 'define' and tg_op = 'TRUNCATE' then
		return null;
	elsif state = 'apply' and not home and tg_op <> 'TRUNCATE' then
		perform ringside.count_reference_row() where tg_level = 'ROW';
		return null;
	elsif state = 'write' and home and tg_op <> 'TRUNCATE' then
		-- The whole row passes through the writer's session.
		writer := coalesce(nullif(current_setting('role'), 'none'), session_user);
		if not has_table_privilege(writer, tg_relid, 'select') then
			raise exception 'permission denied for table %', tg_table_name using errcode = '42501',
				hint = 'A role needs SELECT on a reference table to write it.';
		end if;
		if tg_level = 'ROW' then
			insert into ringside.reference_change (n, tbl, old_row, new_row, old_place, new_place)
			values (ringside.count_reference_row(), tg_relid,
				case when tg_op <> 'INSERT' then ringside.row_text(old) end,
				case when tg_op <> 'DELETE' then ringside.row_text(new) end,
				case when tg_op <> 'INSERT' then old.ctid end, case when tg_op <> 'DELETE' then new.ctid end);
		end if;
		return null;
	elsif current_setting('ringside.endpoint', true) is null then
		raise exception 'table % is a reference table: write it through the SQL port, which changes every copy',
			tg_relid::regclass using errcode = '0A000';
	end if;
	if home then
		if coalesce(state, '') = '' then
			perform ringside.hold_references('');
			perform set_config('ringside.reference', 'alone', true)
			where not exists (select from ringside.reference_copy);
		end if;
		if not exists (select from ringside.reference_copy c where c.tbl = tg_relid) then
			return null;
		end if;
	end if;
	raise exception 'the statement would change only one copy of reference table %', tg_relid::regclass
		using errcode = 'RS001', constraint = 'ringside_reference', schema = tg_table_schema, table = tg_table_name;
end $$;

-- reference_kind(table) is 'home' or 'copy', or null unless both triggers fire in this session.
create or replace function ringside.reference_kind(tbl oid) returns text
language sql stable set search_path = pg_catalog, pg_temp as $$
	select min(encode(substr(t.tgargs, 1, 4), 'escape')) from pg_trigger t
	where t.tgrelid = tbl and t.tgname in ('ringside_reference', 'ringside_reference_statement')
		and t.tgfoid = 'ringside.guard_reference()'::regprocedure
		and (t.tgenabled = 'A' or t.tgenabled = 'O' and current_setting('session_replication_role') <> 'replica')
	having count(*) = 2 and count(distinct t.tgargs) = 1
$$;

-- check_reference(table) raises why a table cannot be a reference table. It changes nothing.
create or replace function ringside.check_reference(tbl regclass) returns void
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	c pg_class := (select x from pg_class x where x.oid = tbl);
begin
	perform ringside.check_name(tbl);
	if c.relkind = 'p' or exists (select from pg_inherits h where tbl in (h.inhrelid, h.inhparent)) then
		raise exception 'table % takes part in partitioning or inheritance, which a reference table cannot', tbl
			using errcode = '42809';
	elsif c.relkind <> 'r' or c.relpersistence <> 'p' then
		raise exception '% is not a permanent, logged table: only those can be reference tables', tbl
			using errcode = '42809';
	elsif not exists (select from pg_index x where x.indrelid = tbl and x.indisprimary and x.indimmediate) then
		raise exception 'table % has no primary key, or a deferrable one: add one, since copies are changed by it', tbl
			using errcode = '42704';
	elsif exists (select from pg_rewrite r where r.ev_class = tbl) then
		raise exception 'table % has rules, which would act on every copy: use triggers', tbl using errcode = '42809';
	elsif exists (select from pg_trigger t where t.tgrelid = tbl and t.tgname = 'ringside_guard') then
		raise exception 'table % is sharded: detach it first', tbl using errcode = '42P16';
	end if;
end $$;

-- mute_reference(table) disables the application's triggers on a copy: what they do has been done on the home shard.
-- session_replication_role would need a superuser's grant, and turn the foreign keys off too. It runs as its caller.
create or replace function ringside.mute_reference(tbl regclass) returns void
language plpgsql volatile as $$
declare
	t record;
begin
	for t in
		select g.tgname, g.tgenabled from pg_catalog.pg_trigger g join pg_catalog.pg_proc p on p.oid = g.tgfoid
		where g.tgrelid = tbl and not g.tgisinternal and g.tgenabled <> 'D'
			and p.pronamespace <> 'ringside'::pg_catalog.regnamespace
	loop
		execute pg_catalog.format('alter table only %s disable trigger %I', tbl, t.tgname);
		insert into ringside.muted_trigger values (tbl, t.tgname, t.tgenabled)
		on conflict on constraint muted_trigger_pkey do update set enabled = excluded.enabled;
	end loop;
end $$;

-- unmute_reference(table) undoes mute_reference.
create or replace function ringside.unmute_reference(tbl regclass) returns void
language plpgsql volatile as $$
declare
	t record;
begin
	for t in
		select m.name, case m.enabled when 'A' then 'always' when 'R' then 'replica' end as mode
		from ringside.muted_trigger m join pg_catalog.pg_trigger g on g.tgrelid = m.tbl and g.tgname = m.name
		where m.tbl = unmute_reference.tbl and g.tgenabled = 'D'
	loop
		execute pg_catalog.format('alter table only %s enable %s trigger %I', tbl, t.mode, t.name);
	end loop;
	delete from ringside.muted_trigger m where m.tbl = unmute_reference.tbl;
end $$;

-- attach_reference(table, copy) puts the triggers on the home shard's table or on a copy, or repairs them. It runs as
-- its caller, which must own the table. What is right already is neither changed nor locked.
create or replace function ringside.attach_reference(tbl regclass, is_copy boolean) returns void
language plpgsql volatile as $$
declare
	kind text := case when is_copy then 'copy' else 'home' end;
	condition constant text := $when$pg_catalog.current_setting('ringside.mover', true) is distinct from 'on'
		and pg_catalog.current_setting('ringside.reference', true) is distinct from 'alone'$when$;
begin
	perform ringside.check_reference(tbl);
	if ringside.reference_kind(tbl) is distinct from kind or exists (select from pg_catalog.pg_trigger t
		where t.tgrelid = tbl and t.tgname in ('ringside_reference', 'ringside_reference_statement')
			and t.tgenabled <> 'A') then
		execute pg_catalog.format('create or replace trigger ringside_reference after insert or update or delete on %s
			for each row when (%s) execute function ringside.guard_reference(%L)', tbl, condition, kind);
		execute pg_catalog.format('create or replace trigger ringside_reference_statement
			before insert or update or delete or truncate on %s
			for each statement when (%s) execute function ringside.guard_reference(%L)', tbl, condition, kind);
		execute pg_catalog.format('alter table only %s enable always trigger ringside_reference,
			enable always trigger ringside_reference_statement', tbl);
	end if;
	if is_copy then
		perform ringside.mute_reference(tbl);
	else
		perform ringside.unmute_reference(tbl);
	end if;
end $$;

-- detach_reference(table) takes the triggers off, enables the application's own again, and forgets the table's copies.
create or replace function ringside.detach_reference(tbl regclass) returns void
language plpgsql volatile as $$
declare
	name name;
begin
	for name in
		select t.tgname from pg_catalog.pg_trigger t
		where t.tgrelid = tbl and t.tgname in ('ringside_reference', 'ringside_reference_statement')
	loop
		execute pg_catalog.format('drop trigger %I on %s', name, tbl);
	end loop;
	perform ringside.unmute_reference(tbl);
	delete from ringside.reference_copy c where c.tbl = detach_reference.tbl;
end $$;

revoke execute on function ringside.lock_references() from public;
-- Default privileges may withhold these rights.
grant execute on function ringside.hold_references(text), ringside.write_references(), ringside.row_text(record),
	ringside.guard_reference() to public;
