-- The summary of ringside.owner: part of the schema (schema.sql), installed with it. Every statement may be repeated. See summary.go.

-- One bit for each vnode: it is owned, in no move, and has no overrides. It counts only in a snapshot in which ringside.owner_changed is empty.
create table if not exists ringside.owner_summary (
	one   boolean primary key default true check (one),
	plain bit(65536) not null
);
insert into ringside.owner_summary (plain) values (b'0'::bit(65536)) on conflict do nothing;

-- A row for each statement that has changed ringside.owner since. Nobody waits for anybody to insert one: transactions of moves are long.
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
