-- The large object of ringside.forwarding (see moves.sql).

-- forwarding_object() is that object, or null if it is missing: a dump of single schemas and logical replication leave
-- it out. Its number may then be given to an object of the application, so it is known by its comment as well.
create or replace function ringside.forwarding_object() returns oid
language sql stable as $$
	select f.lo from ringside.forwarding f
	where pg_catalog.obj_description(f.lo, 'pg_largeobject') = 'ringside.forwarding'
$$;

-- mark_forwarding_object(object) gives it that comment, and lets backups read it: pg_read_all_data does not cover
-- large objects, and pg_dump fails on one that it cannot read.
create or replace function ringside.mark_forwarding_object(object oid) returns void
language plpgsql volatile as $$
begin
	execute pg_catalog.format('comment on large object %s is ''ringside.forwarding''', object);
	execute pg_catalog.format('grant select on large object %s to pg_read_all_data', object);
end $$;

-- make_forwarding_object() makes it anew, empty.
create or replace function ringside.make_forwarding_object() returns oid
language plpgsql volatile as $$
declare
	object oid;
begin
	perform from ringside.forwarding for update;
	object := ringside.forwarding_object(); -- another transaction may have made it while this one waited
	if object is null then
		object := pg_catalog.lo_create(0);
		perform ringside.mark_forwarding_object(object);
		insert into ringside.forwarding (lo) values (object) on conflict (one) do update set lo = excluded.lo;
	end if;
	return object;
end $$;

drop function if exists ringside.forwarded(int); -- before version 5
create or replace function ringside.forwarded(vnode int, key text) returns text
language plpgsql volatile as $$
declare
	object oid := ringside.forwarding_object();
	fd int;
	at bytea;
	raw bytea;
	names text;
	of_key text;
begin
	if object is null then
		return '';
	end if;
	fd := pg_catalog.lo_open(object, x'60000'::int); -- INV_READ | INV_WRITE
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

-- forward() brings that large object in line with ownership. It is called at the end of a transaction that changes
-- where vnodes or keys move to. Only vnodes that do are gone through, with the gaps between them: writers may be
-- waiting for the transaction.
create or replace function ringside.forward() returns void
language plpgsql volatile as $$
declare
	names text[];
	numbers text;
	keys text := (select string_agg(pg_catalog.encode(pg_catalog.convert_to(k.shard_key, 'UTF8'), 'hex') || ' '
		|| k.moved_to, E'\n')
		from ringside.key_ownership k where k.moved_to <> '');
begin
	with moved as materialized (
		select o.vnode, o.moved_to, o.vnode - pg_catalog.lag(o.vnode, 1, -1) over (order by o.vnode) - 1 as gap
		from ringside.ownership o where o.moved_to <> ''
	), name as (
		select n.moved_to, pg_catalog.row_number() over (order by n.moved_to) as number
			from (select distinct m.moved_to from moved m) n
	)
	select string_agg(pg_catalog.repeat('0000', m.gap) || pg_catalog.lpad(pg_catalog.to_hex(n.number), 4, '0'),
		'' order by m.vnode),
		(select array_agg(x.moved_to order by x.number) from name x)
		into numbers, names from moved m join name n using (moved_to);
	perform pg_catalog.lo_put(coalesce(ringside.forwarding_object(), ringside.make_forwarding_object()), 0,
		pg_catalog.decode(pg_catalog.rpad(coalesce(numbers, ''), 4 * 65536, '0'), 'hex')
		|| pg_catalog.convert_to(coalesce(pg_catalog.array_to_string(names, E'\n'), '') || E'\n\n' || coalesce(keys, '')
			|| E'\n\n', 'UTF8'));
end $$;

-- adopt_forwarding_object(unmarked) gives the grant to an object that a restore without privileges has left without;
-- with unmarked, also to one that has no comment, as before version 11.
create or replace function ringside.adopt_forwarding_object(unmarked boolean default false) returns void
language sql volatile as $$
	select ringside.mark_forwarding_object(f.lo)
	from ringside.forwarding f join pg_catalog.pg_largeobject_metadata m on m.oid = f.lo
	where pg_catalog.pg_has_role(m.lomowner, 'usage') and case when f.lo = ringside.forwarding_object()
		then m.lomacl is null else unmarked and pg_catalog.obj_description(f.lo, 'pg_largeobject') is null end
$$;

select ringside.adopt_forwarding_object(true);
select ringside.forward() where ringside.forwarding_object() is null;
