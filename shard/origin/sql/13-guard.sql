-- The trigger functions of sharded tables.
--
-- They run as ringside's role, so that writers need no rights in this schema. Every role may execute them, since the
-- server asks for that right when a table's owner adds a partition. So they must be harmless on any table: they apply
-- no cast, operator or function of a user's type, other than its output function (by concat), which only a
-- superuser can define. And they name a column only if it exists: ($1).f would otherwise call a function f. new.f
-- is safe, since it fails instead.

revoke execute on function ringside.note_owner_changed() from public;

select pg_catalog.pg_advisory_xact_lock(x'52530003'::int, 1); -- ringside.generate replaces the guard too

-- column_text(row, column) is column::text for a built-in type, whose cast is built in too, else the type's output.
create or replace function ringside.column_text(r record, col text) returns text
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	of_row text;
	base oid; -- coalesce takes domains off
begin
	execute format('select concat(($1).%1$I), pg_typeof(coalesce(($1).%1$I, null))::oid', col)
		into of_row, base using r;
	-- 16384 is the first oid of users' objects. For the types that are listed the cast gives the output.
	if base < 16384 and base::regtype <> all('{integer,bigint,uuid,text,varchar}'::regtype[]) then
		execute format('select ($1).%I::text', col) into of_row using r;
	end if;
	return of_row;
end $$;

-- shard_key(table, row) is the text by which a row of a table with the column ringside_vnode is placed.
create or replace function ringside.shard_key(tbl regclass, r record) returns text
language plpgsql stable as $$
declare
	col text := ringside.stored_from(tbl);
begin
	return case when ringside.has_column(tbl, col) then ringside.column_text(r, col) end;
end $$;

-- noted_key(columns, row) is a row's primary key as it is noted: the text of each column, which is the one form that
-- every type reads back as the same value. It is written under the settings of the mover's sessions, since the
-- writer's may round floats or put days before months.
create or replace function ringside.noted_key(columns text[], r record) returns jsonb
language plpgsql stable set search_path = pg_catalog, pg_temp set timezone = 'UTC' set datestyle = 'ISO, YMD'
	set intervalstyle = 'postgres' set extra_float_digits = 1 set bytea_output = 'hex' set lc_monetary = 'C' as $$
declare
	col text;
	texts text[];
begin
	foreach col in array columns loop
		texts := texts || ringside.column_text(r, col);
	end loop;
	return to_jsonb(texts);
end $$;

-- key_columns(table) names the columns of the primary key by the present catalog; null if there is none.
create or replace function ringside.key_columns(tbl regclass) returns text[]
language plpgsql stable as $$
begin
	return (
		select pg_catalog.array_agg((pg_catalog.parse_ident(d.col))[1] order by n)
		from pg_catalog.pg_index x cross join lateral pg_catalog.generate_series(1, x.indnkeyatts) n
		cross join lateral pg_catalog.pg_get_indexdef(x.indexrelid, n, false) as d(col)
		where x.indrelid = tbl and x.indisprimary and d.col is not null);
end $$;

-- note_unknown(table) is for a change that cannot be noted, since a migration has taken the primary key or the shard
-- column away. The write goes on. Each part that is capturing gets a note of no table, which ends its move.
create or replace function ringside.note_unknown(tbl regclass) returns void
language plpgsql volatile as $$
begin
	perform pg_catalog.pg_advisory_xact_lock_shared(x'52530001'::int, 0);
	insert into ringside.change (part, tbl, vnode, key)
	select p.id, 0, 0, '[]' from ringside.part p
	where p.capture and p.state in ('owned', 'frozen')
		and not exists (select from pg_catalog.pg_class c where c.oid = note_unknown.tbl and c.relpersistence = 't');
end $$;

-- judge_null_key(table, column) refuses to give a row a null shard key, unless this shard has all rows. No shard owns
-- such a row, so a statement that reads only each shard's share would miss it. No move starts while the key may be null.
create or replace function ringside.judge_null_key(tbl regclass, col text) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	if ringside.at_rest() then
		begin
			perform ringside.serves_all();
			return;
		exception when sqlstate 'RS002' or sqlstate 'RS004' then
			null; -- another shard has rows
		end;
	end if;
	raise feature_not_supported using
		message = format('a row of table %s needs a value in its shard key %I, since several shards have rows', tbl, col),
		hint = 'Give such rows a value that no tenant has, and make the column NOT NULL.';
end $$;

-- guard() refuses a change of a row that this shard does not own, and notes it while the row is being moved away.
-- For its arguments see 11-tables.sql. The mover's transactions do not fire it: they set ringside.mover, and hold the
-- row of the part instead. Nor has it anything to do for the vnode in ringside.fenced, for which a sidecar's
-- transaction has passed the fence: that holds the locks, so the vnode stays here and no capture begins. The SQL
-- endpoint's sessions do neither, so the deferred guard heeds neither setting.
--
-- The local setting ringside.admitted has "=" and the last shard key that was admitted without a note. Its further rows
-- need no check: a move must wait for this transaction because of the first. A rollback to a savepoint drops the
-- setting with the locks.
create or replace function ringside.guard() returns trigger
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	fenced text := case when tg_name <> 'ringside_guard_deferred' then current_setting('ringside.fenced', true) end;
	col text := tg_argv[1];
	-- Of the old and the new row. All are null where there is no such row, or it has no shard key.
	old_text text;
	new_text text;
	old_vnode int;
	new_vnode int;
	old_part bigint;
	new_part bigint;
	by_key boolean := false; -- the old row's vnode has overrides
	root regclass;
	key_columns text[];
begin
	if tg_argv[0] = '' then
		begin -- see 18-generate.sql
			-- begin generated
			-- end generated
		exception when undefined_column or datatype_mismatch then
			old_text := null; -- the column is gone, or its type has changed since the plan was made
		end;
		if old_text is null and new_text is null then
			col := ringside.shard_column(tg_relid, col);
			if col is null then
				perform ringside.note_unknown(tg_relid);
				return null;
			end if;
			execute format('select case when ($1).%1$I is not null then concat(($1).%1$I) end,
				case when ($2).%1$I is not null then concat(($2).%1$I) end', col) into old_text, new_text using old, new;
		end if;
		if new_text is null and (tg_op = 'INSERT' or tg_op = 'UPDATE' and old_text is not null) then
			perform ringside.judge_null_key(tg_relid, col);
		end if;
		if '=' || coalesce(new_text, old_text) = current_setting('ringside.admitted', true)
			and (old_text = new_text) is not false then
			return null;
		end if;
		old_vnode := ringside.vnode(old_text);
		new_vnode := case when new_text = old_text then old_vnode else ringside.vnode(new_text) end;
	elsif ringside.has_column(tg_relid, 'ringside_vnode') then
		old_vnode := nullif(concat(old.ringside_vnode), '')::int;
		new_vnode := nullif(concat(new.ringside_vnode), '')::int;
		if tg_op <> 'DELETE' and new_vnode is null then
			perform ringside.refuse('a row without a shard key', null, null);
		end if;
	else
		perform ringside.note_unknown(tg_relid);
		return null;
	end if;
	if (old_vnode is null or old_vnode::text = fenced) and (new_vnode is null or new_vnode::text = fenced) then
		return null;
	end if;

	if old_vnode is not null then
		old_part := ringside.admit(old_vnode, old_text);
		if old_part = -1 then
			by_key := true;
			old_part := ringside.admit(old_vnode, coalesce(ringside.shard_key(tg_relid, old), ''));
		end if;
	end if;
	if new_vnode = old_vnode and not by_key and new_text is not distinct from old_text then
		new_part := old_part;
	elsif new_vnode is not null then
		new_part := ringside.admit(new_vnode, new_text);
		if new_part = -1 then
			new_part := ringside.admit(new_vnode, coalesce(ringside.shard_key(tg_relid, new), ''));
		end if;
	end if;
	if old_part is null and new_part is null then
		col := set_config('ringside.admitted', '=' || coalesce(new_text, old_text), true); -- cheaper than PERFORM
		return null;
	end if;

	root := ringside.guard_root(tg_relid);
	key_columns := ringside.key_columns(root);
	if key_columns is null then
		perform ringside.note_unknown(tg_relid);
		return null;
	end if;
	insert into ringside.change (part, tbl, vnode, key)
	select distinct n.part, root, n.vnode, n.key from (
		select old_part, old_vnode, ringside.noted_key(key_columns, old) where old_part is not null
		union all
		select new_part, new_vnode, ringside.noted_key(key_columns, new) where new_part is not null
	) as n(part, vnode, key)
	where not exists (select from pg_class c where c.oid = tg_relid and c.relpersistence = 't');
	return null;
end $$;

-- guard_truncate() refuses TRUNCATE during a move, since no row tells of it. A partition that was detached keeps this
-- trigger but loses the guard, and may be truncated.
create or replace function ringside.guard_truncate() returns trigger
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform pg_advisory_xact_lock_shared(x'52530001'::int, 0);
	if current_setting('transaction_isolation') not in ('read committed', 'read uncommitted') then
		perform from ringside.view for share; -- fails if a part has begun since this transaction's snapshot
	end if;
	if exists (select from ringside.part p where p.state in ('owned', 'incoming', 'frozen', 'closed'))
		and exists (select from pg_trigger t where t.tgrelid = tg_relid and t.tgname = 'ringside_guard') then
		raise exception 'rows of table % are being moved between shards: it cannot be truncated now', tg_relid::regclass
			using errcode = 'RS003', hint = 'Wait until the move is done, or cancel it.';
	end if;
	return null;
end $$;
