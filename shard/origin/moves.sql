-- Moves of vnodes, and of single shard keys, between shards: part of the schema (schema.sql), installed with it. Every statement may be repeated.

-- The part of a move whose cut-over is under way: until it is over, the view stays as it is.
alter table ringside.view add column if not exists cutover bigint;

-- The view comes to no epoch before this one: their maps may give this shard rows that it has given away, whose cached copies would then be moved by this view while
-- their writers act by another shard's. A trigger, so that it holds for sidecars of any version.
alter table ringside.view add column if not exists least_epoch bigint not null default 0;
create or replace function ringside.unchanged() returns trigger language plpgsql as 'begin return null; end';
create or replace trigger least_epoch before update of epoch on ringside.view
	for each row when (new.epoch < old.least_epoch) execute function ringside.unchanged();

-- What this shard keeps of each part of a move that it is source or destination of. The state is that of its vnodes (ringside.owner.move_id) as long as
-- the part is not gone; see MoveRow of package shard.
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

-- Rows that were changed while their vnode is being moved away, by primary key: whoever applies them reads the row as it is then.
create table if not exists ringside.change (
	part  bigint not null,
	seq   bigint generated always as identity,
	tbl   regclass not null,
	vnode int not null,
	key   jsonb not null, -- array of the values of the primary key's columns
	primary key (part, seq)
);

-- Shard keys that are placed by an override, or are about to be, as far as this shard has to do with them. What a row here says counts, not what is said of the
-- key's vnode. The shard that owns a vnode has a row for each key of it that has an override, wherever that one's rows are, and for no other.
create table if not exists ringside.override (
	shard_key text collate "C" primary key,
	vnode     int not null check (vnode between 0 and 65535),
	state     text not null check (state in ('vnode', 'owned', 'incoming', 'moved')), -- vnode: it is its vnode's again if the move is called off
	move_id   bigint,
	moved_to  text
);
create index if not exists override_vnode on ringside.override (vnode);

-- Whether a vnode has rows there: only then anybody asks for the key.
alter table ringside.owner add column if not exists overrides boolean not null default false;

-- Who owns a vnode here, whether it is being moved or not.
create or replace view ringside.ownership as
select o.vnode, coalesce(p.state, o.state) as state, coalesce(p.capture, false) as capture, o.move_id,
	coalesce(case when p.side = 'source' then p.peer end, o.moved_to) as moved_to, o.overrides
from ringside.owner o left join ringside.part p on p.id = o.move_id;

-- Likewise for shard keys.
create or replace view ringside.key_ownership as
select k.shard_key, k.vnode, coalesce(p.state, k.state) as state, coalesce(p.capture, false) as capture, k.move_id,
	coalesce(case when p.side = 'source' then p.peer end, k.moved_to) as moved_to
from ringside.override k left join ringside.part p on p.id = k.move_id;

-- To which shard a vnode or a key is moving or has moved, for transactions whose snapshot is older than that. A table would show them what was; a large object
-- that is opened for writing shows every transaction what is committed now. It holds 65536 numbers of 2 bytes, big endian, 0: to none, then the names
-- of shards, each with a newline; the n-th has number n. After an empty line come keys, each in hexadecimal digits, with the name of a shard, up to
-- another empty line.
create table if not exists ringside.forwarding (
	one boolean primary key default true check (one),
	lo  oid not null
);

-- refuse(what, state, moved_to) raises why this shard takes no write of a vnode or a shard key; see ringside.fence.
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
