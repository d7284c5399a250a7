-- What keeps a unique or exclusion index from being probed (60-unique.sql), and the refusal of the writes that would
-- need such a probe. internal/check/probes.go has the same rules for commands and for `ringside status`.

-- ownership_fix(owner) says how the caller's role gets the rights of a table's owner.
create or replace function ringside.ownership_fix(owner regrole) returns text
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	if pg_has_role(owner, 'usage') then
		return format('grant %s all rights on the table, and USAGE on its schema', owner);
	elsif (select r.rolsuper from pg_roles r where r.oid = owner) then
		return format('make %I its owner on every shard', current_user);
	end if;
	return format('run "grant %s to %I" on every shard', owner, current_user);
end $$;

-- unique_obstacle(table, trial) says what keeps the caller's role from reading a table or partition, or with trial from
-- trying rows in it, and the cure. Both are null if nothing does.
create or replace function ringside.unique_obstacle(tbl regclass, trial boolean, out what text, out cure text)
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	c record;
begin
	select x.relowner, x.relnamespace into c from pg_class x where x.oid = tbl;
	-- A probe runs the table's code as ringside's role, so a grant on the table, which any owner can give, is not
	-- enough.
	if not (pg_has_role(c.relowner, 'usage') and has_table_privilege(tbl, 'select')
		and has_schema_privilege(c.relnamespace, 'usage')
		and (not trial or has_table_privilege(tbl, 'insert') and has_table_privilege(tbl, 'delete'))) then
		what := format('the role %I lacks rights on %s', current_user, tbl);
		cure := ringside.ownership_fix(c.relowner);
	elsif row_security_active(tbl) then
		what := format('row security hides rows of %s from the role %I', tbl, current_user);
		cure := format('run "alter role %I bypassrls" on every shard', current_user);
	elsif trial and ringside.runs_before(tbl, 4, false) then
		if ringside.runs_before(tbl, 4, true) then
			what := format('%s has a BEFORE trigger or a rule that is enabled ALWAYS or REPLICA', tbl);
			cure := 'enable it plainly';
		else
			begin
				perform set_config('session_replication_role', 'replica', true);
				raise sqlstate 'RS104';
			exception when sqlstate 'RS104' then
				null;
			when insufficient_privilege then
				what := format('the role %I may not mute the triggers and rules of %s', current_user, tbl);
				cure := format('run "grant set on parameter session_replication_role to %I" on every shard',
					current_user);
			end;
		end if;
	end if;
end $$;

-- refuse_unprobed(indexes, what, fix) raises the error of a write that needs a probe which cannot be made. It returns
-- only if this shard owns all rows, since its own indexes are then enough.
create or replace function ringside.refuse_unprobed(indexes text, what text, fix text) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	if not ringside.owns_all() then
		raise feature_not_supported using
			message = format('%s cannot be enforced across shards: on shard %s, %s',
				indexes, (select v.shard from ringside.view v), what),
			hint = format('First %s, or run `ringside table unique INDEX --per-shard`.', fix);
	end if;
end $$;

-- may_probe(table, trial, except) is true if the table has no unique_obstacle. Otherwise it calls refuse_unprobed, so
-- it is false only where the probe is not needed.
create or replace function ringside.may_probe(tbl regclass, trial boolean, excepted jsonb) returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	o record := ringside.unique_obstacle(tbl, trial);
begin
	if o.what is not null then
		perform ringside.refuse_unprobed(coalesce(string_agg(i.root, ', '), format('an index of %s', tbl)),
			o.what, o.cure)
		from ringside.unique_indexes(tbl, excepted) i where i.enforced and not (trial and i.can_defer);
	end if;
	return o.what is null;
end $$;

-- shard_fix(table) says how a table gets ringside's triggers.
create or replace function ringside.shard_fix(tbl regclass) returns text
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	return format('run `ringside table shard %s --by %s`', ringside.root_name(tbl),
		coalesce(ringside.shard_by(tbl), 'COLUMN'));
end $$;

-- find_relation(name) is to_regclass. A schema that the caller's role may not use leads to refuse_unprobed, or to null.
create or replace function ringside.find_relation(quoted text) returns regclass
language plpgsql volatile as $$
begin
	return pg_catalog.to_regclass(quoted);
exception when insufficient_privilege then
	perform ringside.refuse_unprobed(
		pg_catalog.format('a unique index in the schema %s', n.oid::regnamespace),
		pg_catalog.format('the role %I may not use that schema', current_user),
		pg_catalog.format('run "grant usage on schema %s to %I" on every shard', n.oid::regnamespace, current_user))
	from pg_catalog.pg_namespace n where n.nspname = (pg_catalog.parse_ident(quoted))[1];
	return null;
end $$;

-- may_get_value(table, index, columns, given) says that an insert or update which names only the columns in the JSON
-- array given may give a row a new value in an index of those columns.
create or replace function ringside.may_get_value(tbl regclass, idx regclass, columns name[], given jsonb)
returns boolean language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	return given ?| columns::text[] or ringside.runs_before(tbl, 4 + 16, false)
		or exists (select from pg_index x where x.indexrelid = idx
			and (x.indexprs is not null or (to_jsonb(x)->'indnullsnotdistinct')::boolean))
		or exists (select from pg_attribute a join pg_type y on y.oid = a.atttypid
			where a.attrelid = tbl and a.attname = any (columns)
				and (a.atthasdef or a.attidentity <> '' or y.typdefaultbin is not null));
end $$;

-- refuse_unnoted(table, index, scope) precedes the write of a table in which no trigger notes rows for a probe. It
-- fails unless the write needs none. index is one that the sidecar knows to need a probe. If it is null, the scope of
-- watch_unique has the "given" columns, and in "shard_by" the shard key of a table that may lack the guard.
-- RS003 has the write wait for a trigger that a sidecar is about to add.
create or replace function ringside.refuse_unnoted(tbl regclass, written regclass, scope jsonb) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	owner regrole := (select c.relowner from pg_class c where c.oid = tbl);
	indexes text;
	expected boolean;
begin
	select string_agg(distinct i.root, ', '), bool_and(ringside.lacks_unique_trigger(p.rel, null)) into indexes, expected
	from (
		select distinct x.indrelid::regclass from ringside.table_tree(tbl) t(rel) join pg_index x on x.indrelid = t.rel
		where (x.indisunique or x.indisexclusion)
			and (t.rel = tbl or not (select c.relispartition from pg_class c where c.oid = x.indexrelid))
	) p(rel),
		ringside.unique_indexes(p.rel, scope->'except', case when written is null then scope->>'shard_by' else '' end) i
	where i.enforced and coalesce(i.idx = written, ringside.may_get_value(p.rel, i.idx, i.columns, scope->'given'));
	if indexes is null then
		return;
	elsif not pg_has_role(owner, 'usage') then
		perform ringside.refuse_unprobed(indexes,
			format('the role %I may not add its trigger to %s', current_user, tbl), ringside.ownership_fix(owner));
	elsif expected then
		raise exception 'table % is yet to get the trigger that keeps its values unique on all shards', tbl
			using errcode = 'RS003', detail = '', hint = 'Try again in a moment.';
	else
		perform ringside.refuse_unprobed(indexes,
			format('ringside''s triggers on %s are missing or disabled', tbl), ringside.shard_fix(tbl));
	end if;
end $$;
