-- What the SQL endpoint needs for an UPDATE that changes shard keys. internal/sql/exec/rekey.go moves the rows, and
-- keystamps.go says why no concurrent write is lost. Functions that run as the client name every schema.

-- A transaction that takes rows of a table to other shards gives the table one new stamp on all shards.
do $$
begin
	if to_regclass('ringside.key_stamp') is null then
		create table ringside.key_stamp (
			tbl bytea primary key, -- schema.table in UTF-8
			stamp bigint not null
		);
	end if;
end $$;

-- key_stamps(tables) lists the stamps of some tables. To set the search path would cost as much as the query.
create or replace function ringside.key_stamps(tables pg_catalog.bytea[]) returns pg_catalog.int8[]
language plpgsql stable security definer as $$
begin
	return array(select s.stamp from ringside.key_stamp s where s.tbl operator(pg_catalog.=) any (tables) order by s.tbl);
end $$;

-- hold_key_stamps(tables, new_stamp) waits for the transactions that hold these stamps, and holds them until its own
-- has ended, also while that is prepared. It replaces them unless new_stamp is null, and returns key_stamps.
create or replace function ringside.hold_key_stamps(tables bytea[], new_stamp bigint) returns bigint[]
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform pg_advisory_xact_lock(x'5253000b'::int, hashtext(encode(t, 'hex'))) from unnest(tables) t;
	insert into ringside.key_stamp select t, new_stamp from unnest(tables) t where new_stamp is not null
	on conflict (tbl) do update set stamp = excluded.stamp;
	return ringside.key_stamps(tables);
end $$;

-- assigned(target, value) is the value after the assignment cast to the target's type, without its modifier.
create or replace function ringside.assigned(target anyelement, value anycompatible) returns anyelement
language plpgsql stable as $$
begin
	target := value;
	return target;
end $$;

-- staying_key(key, value) stands for the new value of a shard key, which must leave the row on this shard. The SQL
-- endpoint knows the error by its constraint.
create or replace function ringside.staying_key(key anyelement, value anycompatible) returns anyelement
language plpgsql volatile as $$
declare
	old_key pg_catalog.text collate pg_catalog."C" := key;
begin
	key := value;
	if key is null or old_key operator(pg_catalog.=) key::pg_catalog.text collate pg_catalog."C" then
		return key;
	elsif ringside.owns_key(key::pg_catalog.text) then
		return key;
	end if;
	raise feature_not_supported using constraint = 'ringside_staying_key',
		message = 'the statement changes the shard key of a row, which would have to move to another shard',
		hint = 'Change the key by a plain UPDATE, or insert the new row and delete the old one.';
end $$;

-- pack_row(row) is a row as it travels, whatever the client's settings are. unpack_row(like, packed) reads it.
create or replace function ringside.pack_row(r record) returns bytea
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
	return convert_to(ringside.row_text(r), 'UTF8');
end $$;

create or replace function ringside.unpack_row(r anyelement, packed pg_catalog.bytea) returns anyelement
language plpgsql stable set intervalstyle = 'postgres' set lc_monetary = 'C' set xmloption = content
	set array_nulls = on as $$
begin
	r := pg_catalog.convert_from(packed, 'UTF8');
	return r;
end $$;

-- why_not_moved(table, leaves, places) names what could tell a deletion and an insertion of some rows from their
-- update, or is null. The caller has locked the rows, so no further row can come to refer to them.
create or replace function ringside.why_not_moved(tbl regclass, leaves oid[], places tid[]) returns text
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	tree oid[] := array(select tbl::oid union select t.relid::oid from pg_partition_tree(tbl) t);
	reason text;
	k record;
	refers boolean;
begin
	reason := coalesce(
		(select format('the trigger %I', t.tgname) from pg_trigger t join pg_proc f on f.oid = t.tgfoid
			where t.tgrelid = any(tree) and not t.tgisinternal and t.tgenabled <> 'D'
				and t.tgtype & 28 <> 0 -- INSERT, DELETE or UPDATE
				and f.pronamespace <> 'ringside'::regnamespace
			order by t.tgname limit 1),
		(select format('the rule %I', r.rulename) from pg_rewrite r where r.ev_class = tbl and r.ev_enabled <> 'D'
			order by r.rulename limit 1),
		(select format('the foreign key %I, which is NOT VALID,', c.conname) from pg_constraint c
			where c.conrelid = any(tree) and c.contype = 'f' and not c.convalidated order by c.conname limit 1),
		case when row_security_active(tbl) then 'row security' when not leaves <@ tree then 'inheritance' end);
	if reason is not null then
		return reason;
	end if;
	for k in
		select c.conname, c.conrelid::regclass as child, c.confrelid::regclass as parent, (
			select string_agg(format('p.%I operator(%s.%s) c.%I', p.attname, o.oprnamespace::regnamespace, o.oprname,
				a.attname), ' and ')
			from unnest(c.confkey, c.conkey, c.conpfeqop) u(of_parent, of_child, equal)
			join pg_attribute p on p.attrelid = c.confrelid and p.attnum = u.of_parent
			join pg_attribute a on a.attrelid = c.conrelid and a.attnum = u.of_child
			join pg_operator o on o.oid = u.equal) as joined
		from pg_constraint c
		where c.contype = 'f' and c.confrelid = any(tree) and not exists (
			select from pg_constraint whole where whole.oid = c.conparentid and whole.confrelid = any(tree))
		order by c.conname
	loop
		refers := row_security_active(k.child);
		if not refers then
			execute format('select exists (select from %s p join %s c on %s where p.ctid = any($2)
				and (p.tableoid, p.ctid) in (select * from unnest($1, $2)))', k.parent, k.child, k.joined)
				into refers using leaves, places;
		end if;
		if refers then
			return format('the foreign key %I of %s', k.conname, k.child);
		end if;
	end loop;
	return null;
end $$;

-- remove_rows(table, leaves, places) deletes locked rows that other shards are about to get, or raises 0A000.
create or replace function ringside.remove_rows(
	tbl pg_catalog.regclass, leaves pg_catalog.oid[], places pg_catalog.tid[])
returns void language plpgsql volatile as $$
declare
	reason pg_catalog.text := ringside.why_not_moved(tbl, leaves, places);
begin
	if reason is not null then
		raise feature_not_supported using message = pg_catalog.format(
			'the statement changes the shard key of a row, which would have to move to another shard, and %s could tell that '
			'from an update', reason),
			hint = 'Insert the new row, change the rows that refer to the old one, and delete that, in one transaction.';
	end if;
	execute pg_catalog.format('delete from %s t using rows from (pg_catalog.unnest($1), pg_catalog.unnest($2)) u(leaf, at)
		where t.tableoid operator(pg_catalog.=) u.leaf and t.ctid operator(pg_catalog.=) u.at', tbl) using leaves, places;
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.key_stamps(bytea[]), ringside.hold_key_stamps(bytea[], bigint),
	ringside.assigned(anyelement, anycompatible), ringside.staying_key(anyelement, anycompatible),
	ringside.pack_row(record), ringside.unpack_row(anyelement, bytea), ringside.why_not_moved(regclass, oid[], tid[]),
	ringside.remove_rows(regclass, oid[], tid[]) to public;
