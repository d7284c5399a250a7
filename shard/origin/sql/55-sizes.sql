-- What the SQL port puts around the argument of pg_relation_size and its relatives while several shards have rows
-- (internal/sql/plan/sizes.go). Each check returns its argument, unless this shard has only a part of what that names.

-- refuse_size(what, listed) raises 0A000. If the size only fills a column of a list, it gives one notice in each
-- transaction instead.
create or replace function ringside.refuse_size(what text, listed boolean) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	fix constant text := 'Ask each shard for its part with /* ringside: shard=NAME */, and add the parts up.';
begin
	if not listed then
		raise feature_not_supported using hint = fix,
			message = format('the statement needs several shards: each has a part of the size of %s', what);
	elsif current_setting('ringside.size_noticed', true) is distinct from 'on' then
		perform set_config('ringside.size_noticed', 'on', true);
		raise notice 'sizes that are spread over several shards are shown as null' using hint = fix;
	end if;
end $$;

-- whole_relation(relation, listed) refuses a sharded table, its partitions, their TOAST tables, and the indexes of all.
create or replace function ringside.whole_relation(rel regclass, listed boolean) returns regclass
language plpgsql volatile strict set search_path = pg_catalog, pg_temp as $$
declare
	tbl oid := coalesce((select x.indrelid from pg_index x where x.indexrelid = rel), rel);
begin
	tbl := coalesce((select d.refobjid from pg_class c join pg_depend d on (d.classid, d.objid) = (c.tableoid, c.oid)
		where c.oid = tbl and c.relkind = 't' and d.deptype = 'i'), tbl);
	if not exists (select from pg_trigger t where t.tgrelid = tbl and t.tgname = 'ringside_guard') then
		return rel;
	end if;
	perform ringside.refuse_size(rel::text, listed);
	return null;
end $$;

-- whole_database(database, listed) refuses the shard's own database.
create or replace function ringside.whole_database(db name, listed boolean) returns name
language plpgsql volatile strict set search_path = pg_catalog, pg_temp as $$
begin
	if db <> current_database() then
		return db;
	end if;
	perform ringside.refuse_size('the database', listed);
	return null;
end $$;

create or replace function ringside.whole_database(db oid, listed boolean) returns oid
language sql volatile strict set search_path = pg_catalog, pg_temp as $$
	select db where ringside.whole_database(coalesce((select d.datname from pg_database d where d.oid = db), ''), listed)
		is not null
$$;

-- Default privileges may withhold these rights.
grant execute on function ringside.refuse_size(text, boolean), ringside.whole_relation(regclass, boolean),
	ringside.whole_database(name, boolean), ringside.whole_database(oid, boolean) to public;
