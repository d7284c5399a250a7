-- The schema of a shard at version 10, as commit 46e1ff9 installs it, without its comments.
create schema ringside;

create table if not exists ringside.schema_version (
	version      int primary key,
	installed_at timestamptz not null default now()
);

create table if not exists ringside.view (
	one        boolean primary key default true check (one),
	shard      text not null,
	epoch      bigint not null check (epoch >= 0),
	phase      smallint not null check (phase between 1 and 3),
	previous   bigint not null default 0, -- the last epoch that the shard was at in phase done (3), before this one
	topology   bytea,
	changed_at timestamptz not null default now()
);

create table if not exists ringside.owner (
	vnode    int primary key check (vnode between 0 and 65535),
	state    text not null check (state in ('owned', 'incoming', 'frozen', 'closed', 'moved', 'cancelled')),
	epoch    bigint not null,
	move_id  bigint,
	token    bigint not null default 0,
	capture  boolean not null default false,
	moved_to text
);

create or replace function ringside.vnode(value text) returns int
language plpgsql immutable strict parallel safe as $$
declare
	b bytea := pg_catalog.convert_to(value, 'UTF8');
	n int := pg_catalog.length(b);
	tail int := n & -4;
	i int := 0;
	h bigint := 0;
	k bigint;
begin
	while i < tail loop
		k := pg_catalog.get_byte(b, i)::bigint | (pg_catalog.get_byte(b, i + 1)::bigint << 8)
			| (pg_catalog.get_byte(b, i + 2)::bigint << 16) | (pg_catalog.get_byte(b, i + 3)::bigint << 24);
		k := ((k & 65535) * 3432918353 + ((((k >> 16) * 3432918353) & 65535) << 16)) & 4294967295;
		k := ((k << 15) | (k >> 17)) & 4294967295;
		h := h # (((k & 65535) * 461845907 + ((((k >> 16) * 461845907) & 65535) << 16)) & 4294967295);
		h := ((h << 13) | (h >> 19)) & 4294967295;
		h := (h * 5 + 3864292196) & 4294967295;
		i := i + 4;
	end loop;
	if n > tail then
		k := pg_catalog.get_byte(b, tail);
		if n > tail + 1 then
			k := k | (pg_catalog.get_byte(b, tail + 1)::bigint << 8);
		end if;
		if n > tail + 2 then
			k := k | (pg_catalog.get_byte(b, tail + 2)::bigint << 16);
		end if;
		k := ((k & 65535) * 3432918353 + ((((k >> 16) * 3432918353) & 65535) << 16)) & 4294967295;
		k := ((k << 15) | (k >> 17)) & 4294967295;
		h := h # (((k & 65535) * 461845907 + ((((k >> 16) * 461845907) & 65535) << 16)) & 4294967295);
	end if;
	h := h # n;
	h := h # (h >> 16);
	h := ((h & 65535) * 2246822507 + ((((h >> 16) * 2246822507) & 65535) << 16)) & 4294967295;
	h := h # (h >> 13);
	h := ((h & 65535) * 3266489909 + ((((h >> 16) * 3266489909) & 65535) << 16)) & 4294967295;
	return ((h # (h >> 16)) >> 16)::int;
end $$;

create or replace function ringside.fence(vnode int, key text, epoch bigint, phase int) returns void
language plpgsql volatile as $$
declare
	seen record;
	own record;
begin
	if pg_catalog.current_setting('transaction_isolation') <> 'read committed' then
		raise exception 'ringside.fence needs READ COMMITTED, the transaction is %',
			pg_catalog.current_setting('transaction_isolation') using errcode = '25001';
	end if;
	perform pg_catalog.pg_advisory_xact_lock_shared(x'52530001'::int, 0);
	perform pg_catalog.pg_advisory_xact_lock_shared(x'52530002'::int, fence.vnode % 64);

	select v.epoch, v.phase, v.previous, o.state, o.moved_to, o.overrides into seen
		from ringside.view v left join ringside.ownership o on o.vnode = fence.vnode;
	if not found then
		raise exception 'the shard has no view yet' using errcode = 'RS001', detail = '0/0/0';
	end if;
	if seen.epoch <> fence.epoch or seen.phase <> fence.phase then
		raise exception 'the shard is at view %/%, not %/%', seen.epoch, seen.phase, fence.epoch, fence.phase
			using errcode = 'RS001', detail = seen.epoch || '/' || seen.phase || '/' || seen.previous;
	end if;
	if seen.state = 'owned' and not seen.overrides then
		return;
	end if;
	select k.state, k.moved_to into own from ringside.key_ownership k where k.shard_key = fence.key;
	if found then
		if own.state is distinct from 'owned' then
			perform ringside.refuse('shard key ' || pg_catalog.left(fence.key, 100), own.state, own.moved_to);
		end if;
	elsif seen.state is distinct from 'owned' then
		perform ringside.refuse('vnode ' || fence.vnode, seen.state, seen.moved_to);
	end if;
end $$;

create or replace function ringside.fence(vnode int, epoch bigint, phase int) returns void
language plpgsql volatile as $$
begin
	perform ringside.fence(fence.vnode, null, fence.epoch, fence.phase);
	if exists (select from ringside.override k where k.vnode = fence.vnode) then
		raise exception 'keys of vnode % have overrides, of which this sidecar''s version does not know', fence.vnode using errcode = 'RS002';
	end if;
end $$;

create or replace function ringside.attach(tbl regclass, shard_by name) returns void
language plpgsql volatile as $$
declare
	key_num int;
	gen_num int;
	keys text;
	key_names text[];
begin
	select a.attnum into key_num from pg_catalog.pg_attribute a
		where a.attrelid = tbl and a.attname = shard_by and a.attnum > 0 and not a.attisdropped;
	if not found then
		raise exception 'table % has no column %', tbl, shard_by using errcode = '42703';
	end if;
	-- Texts are sorted alike on every shard, whatever its collation is: pages of rows that move are ranges of this index.
	select string_agg(pg_catalog.quote_ident(a.attname) || case when a.attcollation <> 0 then ' collate "C"' else '' end, ', ' order by k.i), array_agg(a.attname::text order by k.i) into keys, key_names
		from pg_catalog.pg_index x
		cross join lateral pg_catalog.unnest(x.indkey::smallint[]) with ordinality as k(num, i)
		join pg_catalog.pg_attribute a on a.attrelid = x.indrelid and a.attnum = k.num
		where x.indrelid = tbl and x.indisprimary and k.i <= x.indnkeyatts;
	if keys is null then
		raise exception 'table % has no primary key', tbl using errcode = '42704';
	end if;

	select a.attnum into gen_num from pg_catalog.pg_attribute a
		where a.attrelid = tbl and a.attname = 'ringside_vnode' and not a.attisdropped;
	if not found then
		execute pg_catalog.format(
			'alter table %s add column ringside_vnode int generated always as (ringside.vnode(%I::text)) stored', tbl, shard_by);
	elsif not exists (
		select from pg_catalog.pg_attrdef d
		join pg_catalog.pg_depend fn on fn.classid = 'pg_catalog.pg_attrdef'::regclass and fn.objid = d.oid
			and fn.refclassid = 'pg_catalog.pg_proc'::regclass and fn.refobjid = 'ringside.vnode(text)'::regprocedure
		join pg_catalog.pg_depend col on col.classid = 'pg_catalog.pg_attrdef'::regclass and col.objid = d.oid
			and col.refclassid = 'pg_catalog.pg_class'::regclass and col.refobjid = tbl and col.refobjsubid = key_num
		where d.adrelid = tbl and d.adnum = gen_num
	) then
		raise exception 'column ringside_vnode of table % is not ringside.vnode(%::text)', tbl, shard_by using errcode = '42P16';
	end if;

	if not exists (
		select from pg_catalog.pg_index x
		join pg_catalog.pg_attribute a on a.attrelid = x.indrelid and a.attnum = x.indkey[0]
		where x.indrelid = tbl and a.attname = 'ringside_vnode' and x.indisvalid and x.indpred is null
	) then
		execute pg_catalog.format('create index on %s (ringside_vnode, %s)', tbl, keys);
	end if;
	perform ringside.guarded(tbl, key_names);
end $$;

create table if not exists ringside.cdc (
	one       boolean primary key default true check (one),
	slot      text not null default '',   -- the replication slot that is followed; '': none ever was
	system_id text not null default '',   -- of the server that it is on
	timeline  bigint not null default 0,  -- likewise
	follower  text not null default '',   -- the sidecar that follows
	keyspaces text[] not null default '{}', -- those that it knows
	beat      timestamptz,                -- all changes that were visible then have been handed out
	lsn       pg_lsn,                     -- up to where the log was acknowledged then
	flush_due text[] not null default '{}', -- keyspaces to be flushed because changes may have been missed; '*': all
	flush_why text not null default '',
	flush_seq bigint not null default 0   -- rises whenever flush_due is added to
) with (fillfactor = 50);
insert into ringside.cdc default values on conflict do nothing;

create table if not exists ringside.outbox (
	id    bigserial primary key, -- another one after each write of the row
	key   bytea not null,  -- the row's key, as text
	vnode int not null check (vnode between 0 and 65535), -- its cache vnode
	shard_vnode int not null, -- a vnode does not move to another shard while one of its rows stands here
	at    timestamptz not null default clock_timestamp() -- of the first of those writes
) with (autovacuum_vacuum_threshold = 500, autovacuum_vacuum_scale_factor = 0);
create index if not exists outbox_key on ringside.outbox (key);

alter table ringside.view add column if not exists cutover bigint;

alter table ringside.view add column if not exists least_epoch bigint not null default 0;
create or replace function ringside.unchanged() returns trigger language plpgsql as 'begin return null; end';
create or replace trigger least_epoch before update of epoch on ringside.view
	for each row when (new.epoch < old.least_epoch) execute function ringside.unchanged();

create table if not exists ringside.part (
	id         bigint primary key,
	side       text not null check (side in ('source', 'destination')),
	state      text not null default '' check (state in ('', 'owned', 'incoming', 'frozen', 'closed', 'moved', 'cancelled', 'gone')),
	token      bigint not null default 0, -- of the driver that may act
	capture    boolean not null default false, -- source: changes are noted in ringside.change
	copied     boolean not null default false, -- destination: every row was copied
	peer       text not null,                  -- the other shard
	copying    jsonb,                          -- destination: how far copying is
	changed_at timestamptz not null default now()
);

create table if not exists ringside.change (
	part  bigint not null,
	seq   bigint generated always as identity,
	tbl   regclass not null,
	vnode int not null,
	key   jsonb not null, -- array of the values of the primary key's columns
	primary key (part, seq)
);

create table if not exists ringside.override (
	shard_key text collate "C" primary key,
	vnode     int not null check (vnode between 0 and 65535),
	state     text not null check (state in ('vnode', 'owned', 'incoming', 'moved')), -- vnode: it is its vnode's again if the move is called off
	move_id   bigint,
	moved_to  text
);
create index if not exists override_vnode on ringside.override (vnode);

alter table ringside.owner add column if not exists overrides boolean not null default false;

create or replace view ringside.ownership as
select o.vnode, coalesce(p.state, o.state) as state, coalesce(p.capture, false) as capture, o.move_id,
	coalesce(case when p.side = 'source' then p.peer end, o.moved_to) as moved_to, o.overrides
from ringside.owner o left join ringside.part p on p.id = o.move_id;

create or replace view ringside.key_ownership as
select k.shard_key, k.vnode, coalesce(p.state, k.state) as state, coalesce(p.capture, false) as capture, k.move_id,
	coalesce(case when p.side = 'source' then p.peer end, k.moved_to) as moved_to
from ringside.override k left join ringside.part p on p.id = k.move_id;

create table if not exists ringside.forwarding (
	one boolean primary key default true check (one),
	lo  oid not null
);
insert into ringside.forwarding (lo) select pg_catalog.lo_create(0) where not exists (select from ringside.forwarding);

drop function if exists ringside.forwarded(int); -- before version 5
create or replace function ringside.forwarded(vnode int, key text) returns text
language plpgsql volatile as $$
declare
	fd int := pg_catalog.lo_open((select f.lo from ringside.forwarding f), x'60000'::int); -- INV_READ | INV_WRITE
	at bytea;
	raw bytea;
	names text;
	of_key text;
begin
	perform pg_catalog.lo_lseek(fd, 2 * forwarded.vnode, 0);
	at := pg_catalog.loread(fd, 2);
	perform pg_catalog.lo_lseek(fd, 131072, 0);
	raw := pg_catalog.loread(fd, 8388608);
	perform pg_catalog.lo_close(fd);
	names := pg_catalog.convert_from(raw, 'UTF8');
	of_key := pg_catalog.split_part(pg_catalog.split_part(E'\n' || pg_catalog.split_part(names, E'\n\n', 2) || E'\n',
		E'\n' || pg_catalog.encode(pg_catalog.convert_to(key, 'UTF8'), 'hex') || ' ', 2), E'\n', 1);
	if of_key <> '' then
		return of_key;
	end if;
	if pg_catalog.length(at) < 2 or at = '\x0000' then
		return '';
	end if;
	return pg_catalog.split_part(names, E'\n', 256 * pg_catalog.get_byte(at, 0) + pg_catalog.get_byte(at, 1));
end $$;

create or replace function ringside.forward() returns void
language plpgsql volatile as $$
declare
	names text[];
	numbers text;
	keys text := (select string_agg(pg_catalog.encode(pg_catalog.convert_to(k.shard_key, 'UTF8'), 'hex') || ' ' || k.moved_to, E'\n')
		from ringside.key_ownership k where k.moved_to <> '');
begin
	with moved as materialized (
		select o.vnode, o.moved_to, o.vnode - pg_catalog.lag(o.vnode, 1, -1) over (order by o.vnode) - 1 as gap
		from ringside.ownership o where o.moved_to <> ''
	), name as (
		select n.moved_to, pg_catalog.row_number() over (order by n.moved_to) as number from (select distinct m.moved_to from moved m) n
	)
	select string_agg(pg_catalog.repeat('0000', m.gap) || pg_catalog.lpad(pg_catalog.to_hex(n.number), 4, '0'), '' order by m.vnode),
		(select array_agg(x.moved_to order by x.number) from name x)
		into numbers, names from moved m join name n using (moved_to);
	perform pg_catalog.lo_put((select f.lo from ringside.forwarding f), 0,
		pg_catalog.decode(pg_catalog.rpad(coalesce(numbers, ''), 4 * 65536, '0'), 'hex')
		|| pg_catalog.convert_to(coalesce(pg_catalog.array_to_string(names, E'\n'), '') || E'\n\n' || coalesce(keys, '') || E'\n\n', 'UTF8'));
end $$;

drop function if exists ringside.refuse(int, text, text); -- before version 5
create or replace function ringside.refuse(what text, state text, moved_to text) returns void
language plpgsql volatile as $$
declare
	whither text := case when moved_to <> '' then ' to shard ' || moved_to else '' end;
begin
	if state = 'frozen' then
		raise exception '% is frozen for a cut-over%', what, whither
			using errcode = 'RS003', detail = coalesce(moved_to, ''), hint = 'Try again in a moment.';
	end if;
	if state = 'closed' then
		raise exception '% is closed for a cut-over%', what, whither
			using errcode = 'RS004', detail = coalesce(moved_to, ''), hint = 'Try again on that shard.';
	end if;
	if state = 'moved' then
		raise exception '% has moved%', what, whither
			using errcode = 'RS002', detail = coalesce(moved_to, ''), hint = 'Its rows are written on that shard.';
	end if;
	raise exception '% is not owned here (%)', what, coalesce(state, 'never was')
		using errcode = 'RS002', detail = coalesce(moved_to, '');
end $$;

drop function if exists ringside.admit(int); -- before version 5
create or replace function ringside.admit(vnode int, key text) returns bigint
language plpgsql volatile as $$
declare
	o record;
	k record;
	p record;
	whither text;
	what text := 'vnode ' || admit.vnode;
	snapshot boolean := pg_catalog.current_setting('transaction_isolation') not in ('read committed', 'read uncommitted');
	more boolean := snapshot; -- than the vnode's word
begin
	perform pg_catalog.pg_advisory_xact_lock_shared(x'52530001'::int, 0);
	perform pg_catalog.pg_advisory_xact_lock_shared(x'52530002'::int, admit.vnode % 64);
	if not snapshot then
		select x.state, x.capture, x.move_id, x.moved_to, x.overrides into o from ringside.ownership x where x.vnode = admit.vnode;
		more := o.overrides or o.state is distinct from 'owned';
	end if;
	if more then
		begin
			if snapshot then
				select x.state, false as capture, x.move_id, x.moved_to, x.overrides into o from ringside.owner x where x.vnode = admit.vnode for share;
			end if;
			if o.overrides or o.state is distinct from 'owned' then
				if key is null and exists (select from ringside.override x where x.vnode = admit.vnode) then
					return -1;
				end if;
				if snapshot then
					select x.state, false as capture, x.move_id, x.moved_to into k from ringside.override x where x.shard_key = key for share;
				else
					select x.state, x.capture, x.move_id, x.moved_to into k from ringside.key_ownership x where x.shard_key = key;
				end if;
				if found then
					o.state := k.state;
					o.capture := k.capture;
					o.move_id := k.move_id;
					o.moved_to := k.moved_to;
					what := 'shard key ' || pg_catalog.left(key, 100);
				end if;
			end if;
			if snapshot and o.move_id is not null then
				select x.state, x.capture, x.side, x.peer into strict p from ringside.part x where x.id = o.move_id for share;
				o.state := p.state;
				o.capture := p.capture;
				if p.side = 'source' then
					o.moved_to := p.peer;
				end if;
			end if;
		exception when serialization_failure then
			if key is null then
				return -1; -- where the key moves to is told with it
			end if;
			whither := ringside.forwarded(admit.vnode, key);
			if whither = '' then
				raise; -- it was moved here, or is not moved after all: a new transaction will see
			end if;
			raise exception 'shard key % moves to shard %, since this transaction has begun', pg_catalog.left(key, 100), whither
				using errcode = 'RS002', detail = whither, hint = 'Begin a new transaction.';
		end;
	end if;
	if o.state = 'owned' then
		return case when o.capture then o.move_id end;
	end if;
	perform ringside.refuse(what, o.state, o.moved_to);
	return null;
end $$;

create or replace function ringside.shard_key(tbl regclass, r record) returns text
language plpgsql stable as $$
declare
	of_row text;
begin
	execute (select pg_catalog.format('select ($1).%I::text', k.attname)
		from pg_catalog.pg_attribute a
		join pg_catalog.pg_attrdef f on f.adrelid = a.attrelid and f.adnum = a.attnum
		join pg_catalog.pg_depend d on d.classid = 'pg_catalog.pg_attrdef'::regclass and d.objid = f.oid
			and d.refclassid = 'pg_catalog.pg_class'::regclass and d.refobjid = a.attrelid and d.refobjsubid <> a.attnum
		join pg_catalog.pg_attribute k on k.attrelid = a.attrelid and k.attnum = d.refobjsubid
		where a.attrelid = tbl and a.attname = 'ringside_vnode') into of_row using r;
	return of_row;
end $$;

create or replace function ringside.noted_key(columns text[], r record) returns jsonb
language plpgsql stable set timezone = 'UTC' set datestyle = 'ISO, YMD' set intervalstyle = 'postgres' set extra_float_digits = 1 set bytea_output = 'hex' set lc_monetary = 'C' as $$
declare
	of_row jsonb;
begin
	execute (select pg_catalog.format('select pg_catalog.jsonb_build_array(%s)', pg_catalog.string_agg(pg_catalog.format('($1).%I::text', k), ', '))
		from pg_catalog.unnest(columns) k) into of_row using r;
	return of_row;
end $$;

create or replace function ringside.guard() returns trigger
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	part bigint;
	was int;
	was_key jsonb;
	is_key jsonb;
	by_key boolean := false; -- the vnode's word was not enough
	fenced text := current_setting('ringside.fenced', true);
begin
	if (tg_op = 'INSERT' or old.ringside_vnode::text = fenced) and (tg_op = 'DELETE' or new.ringside_vnode::text = fenced) then
		return null;
	end if;
	if tg_op <> 'INSERT' then
		was := old.ringside_vnode;
		part := ringside.admit(was, null);
		if part = -1 then
			by_key := true;
			part := ringside.admit(was, ringside.shard_key(tg_relid, old));
		end if;
		if part is not null then
			was_key := ringside.noted_key(tg_argv, old);
			insert into ringside.change (part, tbl, vnode, key) values (part, tg_relid, was, was_key);
		end if;
	end if;
	if tg_op = 'DELETE' or new.ringside_vnode = was and part is null and not by_key then
		return null;
	end if;
	if new.ringside_vnode is distinct from was or by_key then
		part := ringside.admit(new.ringside_vnode, null);
		if part = -1 then
			part := ringside.admit(new.ringside_vnode, ringside.shard_key(tg_relid, new));
		end if;
	end if;
	if part is not null then
		is_key := ringside.noted_key(tg_argv, new);
		if is_key is distinct from was_key or new.ringside_vnode is distinct from was then
			insert into ringside.change (part, tbl, vnode, key) values (part, tg_relid, new.ringside_vnode, is_key);
		end if;
	end if;
	return null;
end $$;

create or replace function ringside.guard_truncate() returns trigger
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform pg_advisory_xact_lock_shared(x'52530001'::int, 0);
	if current_setting('transaction_isolation') not in ('read committed', 'read uncommitted') then
		perform from ringside.view for share; -- fails if a part has begun since this transaction's snapshot, which does not show it
	end if;
	if exists (select from ringside.part p where p.state in ('owned', 'incoming', 'frozen', 'closed')) then
		raise exception 'rows of table % are being moved between shards: it cannot be truncated now', tg_relid::regclass
			using errcode = 'RS003', hint = 'Wait until the move is done, or cancel it.';
	end if;
	return null;
end $$;

create or replace function ringside.guarded(tbl regclass, keys text[]) returns void
language plpgsql volatile as $$
declare
	arguments text := (select string_agg(pg_catalog.quote_literal(k), ', ') from pg_catalog.unnest(keys) k);
	now_there text := (select pg_catalog.pg_get_triggerdef(t.oid) from pg_catalog.pg_trigger t where t.tgrelid = tbl and t.tgname = 'ringside_guard');
	always int := (select pg_catalog.count(*) from pg_catalog.pg_trigger t where t.tgrelid = tbl and t.tgname in ('ringside_guard', 'ringside_guard_truncate') and t.tgenabled = 'A');
begin
	if now_there is null or pg_catalog.strpos(now_there, pg_catalog.format('ringside.guard(%s)', arguments)) = 0 or always < 2 then
		execute pg_catalog.format('create or replace trigger ringside_guard after insert or update or delete on %s
			for each row when (pg_catalog.current_setting(''ringside.mover'', true) is distinct from ''on'') execute function ringside.guard(%s)', tbl, arguments);
		execute pg_catalog.format('create or replace trigger ringside_guard_truncate before truncate on %s
			for each statement execute function ringside.guard_truncate()', tbl);
		execute pg_catalog.format('alter table %s enable always trigger ringside_guard, enable always trigger ringside_guard_truncate', tbl);
	end if;
end $$;

create table if not exists ringside.owner_summary (
	one   boolean primary key default true check (one),
	plain bit(65536) not null
);
insert into ringside.owner_summary (plain) values (b'0'::bit(65536)) on conflict do nothing;

create table if not exists ringside.owner_changed (id bigint generated always as identity primary key);
insert into ringside.owner_changed default values;

create or replace function ringside.note_owner_changed() returns trigger
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	insert into ringside.owner_changed default values;
	return null;
end $$;
create or replace trigger changed after insert or update or delete or truncate on ringside.owner
	for each statement execute function ringside.note_owner_changed();
alter table ringside.owner enable always trigger changed;

create or replace function ringside.summarize() returns void
language plpgsql volatile as $$
begin
	perform from ringside.owner_summary where exists (select from ringside.owner_changed) for update skip locked;
	if not found then
		return;
	end if;
	with seen as (delete from ringside.owner_changed),
	word as (
		select o.vnode / 64 as n, pg_catalog.bit_or(1::bigint << (63 - o.vnode % 64)) as bits
		from ringside.owner o where o.state = 'owned' and o.move_id is null and not o.overrides group by 1
	)
	update ringside.owner_summary set plain = (
		select pg_catalog.string_agg(coalesce(word.bits, 0)::bit(64)::text, '' order by n)::bit(65536)
		from pg_catalog.generate_series(0, 1023) n left join word using (n));
end $$;
insert into ringside.schema_version (version) values (10);
