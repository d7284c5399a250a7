-- What lets ids that a sidecar has drawn go without a probe. internal/unique/ids.go has the protocol.

-- On every shard, the mark of a column: no client has given it a higher id that has passed a probe.
create table if not exists ringside.given_id (
	tbl      oid,
	col      name,
	sequence oid,
	highest  bigint,
	primary key (tbl, col)
);

-- On the home shard: the highest id that sidecars have drawn. Each sequence has several rows, so that concurrent draws
-- seldom wait for each other's commits.
create table if not exists ringside.drawn_id (
	sequence oid,
	slot     int,
	highest  bigint not null,
	primary key (sequence, slot)
);

-- column_sequence(table, column) is the sequence that numbers a column, or null.
create or replace function ringside.column_sequence(tbl regclass, col name) returns oid
language plpgsql stable as $$
begin
	return coalesce((
		select min(d.refobjid::int8) from pg_attribute a join pg_attrdef f on (f.adrelid, f.adnum) = (tbl, a.attnum)
		join pg_depend d on (d.classid, d.objid) = (f.tableoid, f.oid) and d.refclassid = 'pg_class'::regclass
		where a.attrelid = tbl and a.attname = col and d.refobjid <> tbl),
		(select pg_get_serial_sequence(tbl::text, col)::regclass::oid::int8 from pg_attribute a
			where a.attrelid = tbl and a.attname = col and a.attidentity <> ''));
end $$;

-- give_id(table, column, id, ahead) raises the mark to ahead if it is below id. It returns the mark, or null in a
-- transaction that has written before, and so may yet roll back.
create or replace function ringside.give_id(rel regclass, numbered name, id bigint, ahead bigint) returns bigint
language plpgsql volatile as $$
declare
	alone boolean := pg_current_xact_id_if_assigned() is null;
	mark bigint := (select g.highest from ringside.given_id g where g.tbl = rel and g.col = numbered);
begin
	if rel is not null and (id <= mark) is not true then
		insert into ringside.given_id as g values (rel, numbered, ringside.column_sequence(rel, numbered), ahead)
		on conflict (tbl, col) do update set highest = greatest(g.highest, excluded.highest), sequence = excluded.sequence
		returning g.highest into mark;
	end if;
	return case when alone then mark end;
end $$;

-- highest_id(table, column, at_home) is the value above which a sequence gives none that the column has here, or has
-- been given. There is no such value if the sequence goes down or round, or if only clients can draw from it.
create or replace function ringside.highest_id(rel regclass, numbered name, at_home boolean) returns bigint
language plpgsql volatile as $$
declare
	numbering oid := ringside.column_sequence(rel, numbered);
	mark bigint;
	highest bigint;
begin
	if exists (select from pg_sequence q where q.seqrelid = numbering
		and (q.seqincrement < 0 or q.seqcycle or at_home and not has_sequence_privilege(q.seqrelid, 'usage'))) then
		return 9223372036854775807;
	elsif rel is null then
		return null;
	elsif not ringside.may_probe(rel, false, null) then
		return null;
	end if;
	select g.highest into mark from ringside.given_id g where g.tbl = rel and g.col = numbered;
	if not found then -- was_given needs the row, above READ COMMITTED
		delete from ringside.given_id g where not exists (select from pg_class c where c.oid = g.tbl);
		delete from ringside.drawn_id d where not exists (select from pg_class c where c.oid = d.sequence);
		insert into ringside.given_id values (rel, numbered, numbering) on conflict do nothing;
	end if;
	execute format('select max(%I) from %s', numbered, rel) into highest;
	return greatest(highest, mark);
end $$;

-- id_bound(sequence, first) is the value up to which the ids of a draw that has begun with first need a probe. It goes
-- by its caller's snapshot, so it sees only earlier draws. If one of those has had first, the sequence was set back.
create or replace function ringside.id_bound(numbering oid, first_id bigint) returns bigint
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
	if has_sequence_privilege(session_user, numbering, 'usage, update') is not true then
		return 9223372036854775807;
	end if;
	return greatest((select max(g.highest) from ringside.given_id g where g.sequence = numbering),
		(select max(d.highest) from ringside.drawn_id d where d.sequence = numbering and d.highest >= first_id));
end $$;

create or replace function ringside.note_draw(numbering oid, last_id bigint) returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	insert into ringside.drawn_id as d select numbering, pg_backend_pid() % 16, last_id
	where last_id is not null and has_sequence_privilege(session_user, numbering, 'usage, update')
	on conflict (sequence, slot) do update set highest = greatest(d.highest, excluded.highest);
end $$;

-- was_given(table, column, lowest, in_gate) says that the mark may have reached lowest. With in_gate that
-- raises RS105 instead. The names are in UTF-8.
create or replace function ringside.was_given(quoted bytea, numbered bytea, lowest bigint, in_gate boolean)
returns boolean language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	rel oid := to_regclass(convert_from(quoted, 'UTF8'));
	col_name name := convert_from(numbered, 'UTF8');
	given boolean;
	seen tid;
begin
	select g.highest >= lowest, g.ctid into given, seen from ringside.given_id g where g.tbl = rel and g.col = col_name;
	if given is not true and ringside.has_snapshot() then -- currtid2 sees past the snapshot
		given := seen is null or currtid2('ringside.given_id', seen) <> seen;
	end if;
	if given and in_gate then
		raise exception 'the sidecar has to check the ids of this transaction' using errcode = 'RS105';
	end if;
	return given is true;
end $$;

-- recall_rows(request) notes the rows in which this transaction may have written the "drawn" ids, for take_rows.
create or replace function ringside.recall_rows(request jsonb) returns void
language plpgsql volatile as $$
declare
	drawn record;
	entry text;
begin
	for drawn in select ringside.find_relation(d->>'table') as rel, d->>'column' as col, (d->'lowest')::bigint as lowest
		from jsonb_array_elements(request->'drawn') d
	loop
		continue when drawn.rel is null;
		continue when not ringside.may_probe(drawn.rel, false, request->'except');
		for entry in execute format('select concat(tableoid, '':'', ctid, '' '') from %s
			where %I >= $1 and ringside.is_own(xmin)', drawn.rel, drawn.col) using drawn.lowest
		loop
			perform ringside.push_rows('ringside.unique_rows', entry);
		end loop;
	end loop;
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.id_bound(oid, bigint), ringside.note_draw(oid, bigint),
	ringside.was_given(bytea, bytea, bigint, boolean) to public;
