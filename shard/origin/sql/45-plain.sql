-- What a plain write of the SQL port needs of a shard. sidecar/pgwire/internal/plain has the protocol. None of these
-- functions runs for a write that passes: the planner calls one, and the others raise an error or serve during a move.

-- No view here is ever replaced, since open transactions of clients have locks on them.
--   unguarded_vnode  is plain_vnode for a write of release 156779b that skips the guard. The mover finds these by
--                    their lock on it, and gives them time to end before it captures (shard/mover/unguarded.go).
--   held_view        is the result of hold_view, for a transaction that has taken the lock by itself.
do $$
begin
	if to_regclass('ringside.unguarded_vnode') is null then
		create view ringside.unguarded_vnode as select p.vnode from ringside.plain_vnode p;
		create view ringside.held_view as
		select pg_catalog.concat(v.epoch, '/', v.phase, '/', v.previous) as name from ringside.view v;
		grant select on ringside.unguarded_vnode, ringside.held_view to public;
	end if;
end $$;

-- fires_foreign_triggers(table, events, kept, sharded) says that a write may fire a trigger that changes other rows or
-- runs a user's code. events has the bits of tgtype. kept are columns that the write does not assign.
create or replace function ringside.fires_foreign_triggers(tbl regclass, events int, kept name[], sharded boolean)
returns boolean language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	return exists (
		select from pg_trigger t join pg_proc p on p.oid = t.tgfoid
		where t.tgrelid = tbl and t.tgenabled <> 'D' and t.tgtype & events <> 0 and not case
			when p.pronamespace = 'ringside'::regnamespace then
				p.proname in ('report', 'report_change', 'report_values', 'note_unique') or p.proname = 'guard' and sharded
			when p.oid >= 16384 then false
			when p.proname ~ '^(RI_FKey_(check|noaction|restrict)_...|unique_key_recheck)$' then true
			when p.proname ~ '^RI_FKey_.*_upd$' then not exists (
				select from pg_constraint k join pg_attribute a on a.attrelid = k.confrelid and a.attnum = any (k.confkey)
				where k.oid = t.tgconstraint and (a.attname <> all (kept) or a.attgenerated <> ''))
			else false end);
end $$;

-- calls_foreign_code(table) says that a column's type, a default, a constraint or an index may call a function that
-- could write. A function that is not compiled counts whatever it does now, since its replacement takes no lock on the
-- table. So does a domain, which can get a constraint.
create or replace function ringside.calls_foreign_code(tbl regclass) returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	return exists (
		select from (
			select 'pg_class'::regclass::oid, tbl::oid
			union all select 'pg_class'::regclass, x.indexrelid from pg_index x where x.indrelid = tbl
			union all select f.tableoid, f.oid from pg_attrdef f where f.adrelid = tbl
			union all select k.tableoid, k.oid from pg_constraint k where k.conrelid = tbl
		) o(class, id)
		cross join lateral (select x.refclassid, x.refobjid from pg_depend x
			where (x.classid, x.objid) = (o.class, o.id) and x.refobjid >= 16384 offset 0) d
		where exists (
			select from pg_type y where (y.tableoid, y.oid) = (d.refclassid, d.refobjid) and (y.typtype not in ('b', 'e')
				or (select e.typtype not in ('b', 'e') from pg_type e where e.oid = y.typelem)) offset 0)
		or exists (
			select from pg_proc p join pg_language l on l.oid = p.prolang
			where p.oid = case d.refclassid when 'pg_proc'::regclass then d.refobjid
					when 'pg_operator'::regclass then (select r.oprcode::oid from pg_operator r where r.oid = d.refobjid) end
				and p.oid <> 'ringside.vnode(text)'::regprocedure
				and not (l.lanname in ('c', 'internal') and (p.provolatile = 'i' or p.pronargs = 0)) offset 0));
end $$;

-- has_key_column(table, assumed) says that a column has the name, place, type and modifier by which a sidecar has read
-- its values from a statement, and that a value is stored as it is given and equal to no other.
create or replace function ringside.has_key_column(tbl regclass, assumed jsonb) returns boolean
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	return exists (
		select from pg_attribute a left join pg_collation l on l.oid = a.attcollation
		where a.attrelid = tbl and a.attname = (assumed->>'name')::name and a.attgenerated = ''
			and (a.atttypid, a.atttypmod) = ((assumed->>'type')::oid, (assumed->'modifier')::int)
			and l.collisdeterministic is not false
			and (assumed->'place')::int = (select count(*) from pg_attribute b
				where b.attrelid = tbl and b.attnum between 1 and a.attnum and not b.attisdropped));
end $$;

-- is_plain(table, assumed) says that a write changes only the rows that its statement names, runs no code of a user,
-- and fires the triggers that report its keys. The result is null under an old snapshot, which would hide DDL. assumed
-- is what the sidecar has planned by:
--   schema      of the table
--   events      and kept, as for fires_foreign_triggers; without events the table is only read
--   reporters   the ids of the keyspaces' triggers
--   shard_by    the column by which the guard, if there is one, places rows; absent for a home table
--   columns     as for has_key_column
--   silent      no trigger reports keys or tokens
create or replace function ringside.is_plain(tbl regclass, assumed jsonb) returns boolean
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp set jit = off as $$
declare
	events int := assumed->'events';
	shard_column text := assumed->>'shard_by';
begin
	if ringside.has_snapshot() then
		return null;
	end if;
	if not exists (
		select from pg_class c join pg_namespace n on n.oid = c.relnamespace
		where c.oid = tbl and n.nspname = assumed->>'schema' and c.relkind = 'r'
			and not c.relhassubclass and not c.relrowsecurity)
		or exists (select from pg_inherits h where h.inhrelid = tbl)
		or exists (select from pg_rewrite w where w.ev_class = tbl) then
		return false;
	end if;
	if events = 0 then
		return true;
	end if;
	if shard_column is not null then -- even to plan a query of sharded_table takes milliseconds
		if exists (select from ringside.sharded_table s
			where s.tbl = is_plain.tbl and s.shard_by is distinct from shard_column) then
			return false;
		end if;
		-- A sidecar routes a write by its other keys, so only the guard can refuse a null one.
		if exists (select from pg_attribute a where a.attrelid = tbl and a.attname = shard_column::name
			and not a.attnotnull) then
			return false;
		end if;
	end if;
	if assumed ? 'silent' and exists (select from pg_trigger t where t.tgrelid = tbl and t.tgenabled <> 'D'
		and t.tgfoid = any ('{ringside.report(),ringside.report_change(),ringside.report_values()}'::regprocedure[])) then
		return false;
	end if;
	return not ringside.calls_foreign_code(tbl)
		and not ringside.fires_foreign_triggers(tbl, events,
			array(select jsonb_array_elements_text(assumed->'kept')::name), shard_column is not null)
		and not exists (select from jsonb_array_elements(assumed->'columns') c(facts)
			where not ringside.has_key_column(tbl, c.facts))
		and not exists (select from jsonb_array_elements_text(assumed->'reporters') r(id)
			where not ringside.reports(tbl, ('ringside_report_' || r.id)::name));
end $$;

-- is_plain_once is labelled IMMUTABLE so that the planner calls it, and keeps the result in the plan. A plan that has
-- the table as a constant ends with any DDL that can change the result. A session learns of that at the latest when it
-- locks the table to write it, and from then on other sessions cannot take a reason for false away. So a true result
-- after the write holds for the write.
create or replace function ringside.is_plain_once(tbl regclass, assumed jsonb) returns boolean
language plpgsql immutable as $$
begin
	return ringside.is_plain(tbl, assumed);
end $$;

-- lacks_token_trigger(table) says that a write of the table may end no token (46-token.sql, 46-values.sql). The planner
-- calls it as it does is_plain_once. Under an old snapshot it is null.
create or replace function ringside.lacks_token_trigger(tbl regclass) returns boolean
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	return case when not ringside.has_snapshot() then ringside.token_of(tbl) is null and not exists (
		select from pg_trigger t where t.tgrelid = tbl and t.tgfoid = 'ringside.report_values()'::regprocedure
			and t.tgenabled = 'A' and t.tgtype = 29 and cardinality(t.tgattr::int2[]) = 0) end;
end $$;

create or replace function ringside.lacks_token_trigger_once(tbl regclass) returns boolean
language plpgsql immutable as $$
begin
	return ringside.lacks_token_trigger(tbl);
end $$;

-- end_tokens(ids) stands in for such a trigger. Any role may call it, which costs only misses.
create or replace function ringside.end_tokens(ids text) returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform ringside.end_token(ids);
end $$;

-- stop(unguarded) keeps a transaction from committing.
--   RS105  the sidecar rolls back to its savepoint, and commits the long way
--   RS003  triggers have not seen all rows, so the transaction must be repeated
create or replace function ringside.stop(unguarded boolean) returns void
language plpgsql volatile as $$
begin
	if unguarded then
		raise exception 'a migration or a move has overtaken a write of the transaction'
			using errcode = 'RS003', detail = '', hint = 'Repeat the transaction.';
	end if;
	raise exception 'the sidecar has to take part in this commit' using errcode = 'RS105';
end $$;

-- admit_unguarded(vnode, key, unguarded) does the guard's work for a shard key whose vnode is not plain. It cannot note
-- the rows for a move, so it stops the commit if they would have to be. The key is in UTF-8. Only release
-- 156779b calls it.
create or replace function ringside.admit_unguarded(vnode int, key bytea, unguarded boolean) returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	if ringside.admit(vnode, convert_from(key, 'UTF8')) is not null then
		perform ringside.stop(unguarded);
	end if;
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.is_plain(regclass, jsonb), ringside.is_plain_once(regclass, jsonb),
	ringside.lacks_token_trigger(regclass), ringside.lacks_token_trigger_once(regclass), ringside.end_tokens(text),
	ringside.stop(boolean), ringside.admit_unguarded(int, bytea, boolean) to public;
