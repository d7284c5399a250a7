-- plan_by_index() makes the planner find rows by an index in the statement that calls it (loadindex.go). Left alone,
-- the planner scans a table that was small at its last ANALYZE, and a prepared statement keeps that plan while the
-- table grows.
--
-- It is declared IMMUTABLE so that the planner calls it, before it chooses a scan: executing a kept plan costs nothing.
-- The settings end with the transaction, so they reach neither a write's triggers nor another client of a pooler. JIT
-- is off because the penalty of an unavoidable sequential scan would start it.
create or replace function ringside.plan_by_index() returns boolean
language plpgsql immutable set search_path = pg_catalog, pg_temp as $$
begin
	perform set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true);
	return true;
end $$;
