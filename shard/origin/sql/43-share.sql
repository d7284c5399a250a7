-- What the SQL endpoint puts into a statement that runs on several shards. internal/sql/exec/share.go says why it is
-- right.

-- serves_digest(digest) is serves_share with alone, for a share without overrides whose bitmap has this SHA-256. It may
-- raise RS002 where that would pass. To set the search path would cost as much as the query, so it names every schema.
create or replace function ringside.serves_digest(digest pg_catalog.bytea) returns pg_catalog.bool
language plpgsql stable parallel restricted security definer as $$
begin
	if exists (select from ringside.owner_digest d where d.digest operator(pg_catalog.=) serves_digest.digest)
		and not exists (select from ringside.owner_changed) and not exists (select from ringside.override)
		and not exists (select from ringside.part p
			where p.state operator(pg_catalog.<>) all ('{"",gone}'::pg_catalog.text[])) then
		return true;
	end if;
	raise exception 'the shard may have rows that are counted on another one' using errcode = 'RS002', detail = '';
end $$;

-- serves_share(vnodes, here, away, alone) is true, or raises RS002 or RS004. It is true if this shard may be read for
-- each shard key of a share: those in here, and those of the vnodes whose bit is set that are not in away. Keys are in
-- UTF-8. With alone, the shard must also have no rows of other keys.
create or replace function ringside.serves_share(vnodes varbit, here bytea[], away bytea[], alone boolean)
returns boolean language plpgsql stable parallel restricted security definer
	set search_path = pg_catalog, pg_temp set jit = off as $$
declare
	plain varbit;
	doubtful varbit;
	lacking record;
begin
	select s.plain into plain from ringside.owner_summary s where not exists (select from ringside.owner_changed);
	if alone and (plain is null or bit_count(plain & ~vnodes) > 0
		or exists (select from ringside.part p where p.state not in ('', 'gone'))) then
		raise exception 'the shard may have rows that are counted on another one' using errcode = 'RS002', detail = '';
	end if;
	if plain = vnodes and cardinality(here || away) = 0 and not exists (select from ringside.override) then
		return true;
	end if;

	-- Unless the summary is void, few words of the bitmap are left to look up.
	select coalesce(serves_share.vnodes & ~coalesce(plain | bit_or(m.vnodes), plain), serves_share.vnodes) into doubtful
	from ringside.owner_moving m join ringside.part p on p.id = m.move_id where p.state in ('owned', 'frozen');
	if bit_count(doubtful) > 0 and bit_count(doubtful) > (
		select count(*) from generate_series(0, 65535, 64) w(first) cross join lateral (
			select from ringside.owner o
			where o.vnode between w.first and w.first + 63 and get_bit(doubtful, o.vnode) = 1
				and case when o.move_id is null then o.state
					else coalesce((select p.state from ringside.part p where p.id = o.move_id), o.state) end
					in ('owned', 'frozen')
			offset 0) served
		where bit_count(substring(doubtful from w.first + 1 for 64)) > 0) then
		perform ringside.refuse('a part of the rows', null, null);
	end if;

	perform ringside.serves_key(ringside.vnode(convert_from(k, 'UTF8')), k) from unnest(here) k;
	select k.shard_key, k.state, k.moved_to into lacking
	from ringside.key_ownership k join ringside.owner o on o.vnode = k.vnode
	cross join lateral (select convert_to(k.shard_key, 'UTF8')) u(key)
	cross join lateral (select u.key = any(here) or u.key <> all(away) and get_bit(vnodes, k.vnode) = 1) c(counted)
	where c.counted and k.state not in ('owned', 'frozen')
		or alone and (not c.counted and k.state = 'owned' or o.state = 'owned' and get_bit(vnodes, o.vnode) = 0)
	limit 1;
	if found then
		perform ringside.refuse('shard key ' || left(lacking.shard_key, 100), lacking.state, lacking.moved_to);
	end if;
	-- The map may take a key from a vnode of this shard before the shard has heard of it.
	if alone and exists (select from unnest(away) k
		where get_bit(vnodes, ringside.vnode(convert_from(k, 'UTF8'))) = 1
			and not exists (select from ringside.override o where o.shard_key = convert_from(k, 'UTF8'))) then
		raise exception 'the shard may have rows that are counted on another one' using errcode = 'RS002', detail = '';
	end if;
	return true;
end $$;

-- function_stamp() changes when a function is created, replaced or dropped (internal/sql/exec/functions.go). xmax
-- shows the last two under an old snapshot too. The functions of this schema are only counted: they are most of the
-- rows, and no sidecar reads their sources.
create or replace function ringside.function_stamp() returns text
language plpgsql stable security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
begin
	return (select concat(count(*), '/', sum(hash_array(array[p.xmin, p.xmax]))
		filter (where p.pronamespace <> 'ringside'::regnamespace)) from pg_proc p where p.oid >= 16384);
end $$;

-- same_key(old, unchanged) stands for the new value of a shard key in an UPDATE, which must be the old one.
create or replace function ringside.same_key(old anyelement, unchanged boolean) returns anyelement
language plpgsql volatile as $$
begin
	if unchanged then
		return old;
	end if;
	raise feature_not_supported using message = 'the statement changes the shard key of a row',
		hint = 'To give a row another key, insert the new row and delete the old one.';
end $$;

-- unchanged(same) is true, or says that what an earlier step of the client's statement has read is out of date.
create or replace function ringside.unchanged(same boolean) returns boolean
language plpgsql stable parallel safe as $$
begin
	if same then
		return true;
	end if;
	raise serialization_failure using message = 'could not serialize access due to concurrent update',
		constraint = 'ringside_unchanged';
end $$;

-- exact_collation(used) is true, or refuses a MERGE whose source may equal a shard key that has another text. One shard
-- would then match the row, and another one insert it. The collation is named for the client's search path.
create or replace function ringside.exact_collation(used pg_catalog.text) returns pg_catalog.bool
language plpgsql stable as $$
begin
	if used operator(pg_catalog.=) '"default"' then
		return true;
	elsif (select c.collisdeterministic from pg_catalog.pg_collation c
		where c.oid operator(pg_catalog.=) used::pg_catalog.regcollation) then
		return true;
	end if;
	raise feature_not_supported using
		message = 'a MERGE on several shards cannot insert from a source with a nondeterministic collation',
		hint = 'Use INSERT ... ON CONFLICT, or give the source the key''s type.';
end $$;

-- gathered(portal, model) returns the elements of the array in the next row of a portal, which has the type of model.
-- It gives a query rows that the sidecar sends after the query has taken its snapshot (internal/sql/exec/final.go).
create or replace function ringside.gathered(portal pg_catalog.text, model anyarray) returns setof anyelement
language plpgsql stable parallel restricted as $$
declare
	source pg_catalog.refcursor := portal;
	turn pg_catalog.int4;
begin
	fetch source into model, turn;
	return query select pg_catalog.unnest(model);
end $$;

grant execute on function ringside.serves_share(varbit, bytea[], bytea[], boolean), ringside.unchanged(boolean),
	ringside.serves_digest(bytea), ringside.function_stamp(), ringside.same_key(anyelement, boolean),
	ringside.exact_collation(text), ringside.gathered(text, anyarray) to public;
