-- What the SQL endpoint asks of a migration before it commits (ddl/review.go). What runs as ringside's role follows
-- 13-guard.sql.

-- shard_keys() gives the shard key of each table that has the guard, by its OID, as JSON in UTF-8.
create or replace function ringside.shard_keys() returns bytea
language plpgsql stable security definer set search_path = pg_catalog, pg_temp as $$
begin
	return convert_to(coalesce(json_object_agg(s.tbl::oid, s.shard_by), '{}')::text, 'UTF8') from ringside.sharded_table s;
end $$;

-- owns_key(key) says that this shard owns a shard key. Above READ COMMITTED it fails as a write of the key would, if
-- that has left since the snapshot:
--   1. a migration fills a new table, on the home shard
--   2. a move takes the key of such a row away, and ends
--   3. the migration shards the table, and its snapshot says that the row is where it belongs
create or replace function ringside.owns_key(key text) returns boolean
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
declare
	n int := ringside.vnode(key);
	owned boolean := coalesce((select k.state from ringside.key_ownership k where k.shard_key = owns_key.key),
		(select o.state from ringside.ownership o where o.vnode = n), '') in ('owned', 'frozen');
begin
	if owned and ringside.has_snapshot() then
		perform ringside.admit(n, key);
	end if;
	return owned;
end $$;

-- has_stray_row(table, column) says that a table, without its partitions, has a row whose shard key this shard does
-- not own. With an empty column any row counts. The names are in UTF-8, and that of the table is quoted. It runs as
-- its caller, because planning a query can run the functions in the table's indexes.
create or replace function ringside.has_stray_row(name bytea, col bytea) returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp set row_security = off as $$
declare
	tbl oid := (select c.oid from pg_class c join pg_namespace n on n.oid = c.relnamespace
		where array[n.nspname, c.relname]::text[] = parse_ident(convert_from(name, 'UTF8')) and c.relkind = 'r');
	key text := convert_from(col, 'UTF8');
	stray boolean;
begin
	if tbl is null or pg_relation_size(tbl) = 0 then
		return false;
	elsif not exists (select from pg_attribute a where a.attrelid = tbl and a.attname = key and not a.attisdropped) then
		execute format('select exists (select from only %s)', tbl::regclass) into stray;
		return stray;
	end if;
	execute format('select exists (
		select from (select distinct case when t.%1$I is not null then concat(t.%1$I) end from only %2$s t offset 0) d (key)
		where not ringside.owns_key(d.key))', key, tbl::regclass) into stray;
	return stray;
end $$;

-- unguard(table) takes the row guard off a table that is about to become a partition, which gets that of its parent. It
-- runs as its caller, which must own the table.
create or replace function ringside.unguard(tbl regclass) returns void
language plpgsql volatile as $$
declare
	trigger_name name;
begin
	for trigger_name in select t.tgname from pg_catalog.pg_trigger t where t.tgrelid = tbl and t.tgparentid = 0
		and t.tgname in ('ringside_guard', 'ringside_guard_deferred')
	loop
		execute pg_catalog.format('drop trigger %I on %s', trigger_name, tbl);
	end loop;
end $$;

-- shared_definitions() lists what every shard needs alike, in words that are the same on all, as JSON in UTF-8. It
-- takes no lock, so it leaves expressions out: two shards that have run one text differ in what exists. NOT
-- NULL counts as a property of its column, since only PostgreSQL 18 and later have a constraint for it.
create or replace function ringside.shared_definitions() returns bytea
language sql volatile set search_path = pg_catalog, pg_temp set jit = off set quote_all_identifiers = off as $$
	with shared as materialized (select c.oid, c.oid::regclass as name, c.relrowsecurity, c.relforcerowsecurity, c.relacl
		from pg_class c where c.oid = any ((select ringside.shared_tables())::oid[]))
	select convert_to(coalesce(json_object_agg(d.what, d.how), '{}')::text, 'UTF8') from (
		select format('the table %s', s.name), concat(s.relrowsecurity, s.relforcerowsecurity) from shared s
		union all select format('the column %I of %s', a.attname, s.name),
			concat(a.atthasdef, a.attidentity, a.attnotnull)
		from shared s join pg_attribute a on a.attrelid = s.oid and a.attnum > 0 and not a.attisdropped
		union all select format('the constraint %I of %s', k.conname, s.name), concat(k.contype, k.convalidated)
		from shared s join pg_constraint k on k.conrelid = s.oid and k.contype not in ('t', 'n')
		union all select format('the index %s', x.indexrelid::regclass), ''
		from shared s join pg_index x on x.indrelid = s.oid and x.indisunique
		union all select format('the trigger %I of %s', t.tgname, s.name), concat(t.tgtype, t.tgfoid::regproc,
			case when ringside.reference_kind(s.oid) is null then t.tgenabled end)
		from shared s join pg_trigger t on t.tgrelid = s.oid and not t.tgisinternal and t.tgname !~ '^ringside_'
		union all select format('the policy %I of %s', p.polname, s.name), concat(p.polcmd, p.polpermissive)
		from shared s join pg_policy p on p.polrelid = s.oid
		union all select format('the rule %I of %s', w.rulename, s.name), concat(w.ev_type, w.ev_enabled)
		from shared s join pg_rewrite w on w.ev_class = s.oid
		union all select format('the function %s', p.oid::regprocedure), hashtext(p.prosrc)::text
		from pg_proc p join pg_namespace n on n.oid = p.pronamespace
		where p.oid >= 16384 and n.nspname !~ '^(pg_temp_|ringside$)'
		union all select format('the type %s', y.oid::regtype),
			array(select e.enumlabel from pg_enum e where e.enumtypid = y.oid order by e.enumsortorder)::text
		from pg_type y join pg_namespace n on n.oid = y.typnamespace
		where y.oid >= 16384 and y.typtype in ('e', 'd') and n.nspname !~ '^pg_temp_'
	) d (what, how)
$$;

-- Default privileges may withhold these rights.
grant execute on function ringside.shard_keys(), ringside.owns_key(text), ringside.has_stray_row(bytea, bytea),
	ringside.unguard(regclass), ringside.shared_definitions(), ringside.reference_kind(oid) to public;
