-- How sidecars of released builds commit without a round trip of their own. This build uses 45-plain.sql.

-- gate(ids, schemas, tables, limit, max_age, policies) stands between a savepoint and COMMIT, which the sidecar sends
-- together. It fires the deferred triggers, and raises RS105 unless COMMIT may follow with nothing left to do for the
-- sidecar. The server then skips COMMIT, and the sidecar rolls back to the savepoint and calls prepare_commit, whose
-- arguments the first four are.
--
-- The last two are for a statement whose answer the sidecar has not seen:
--   max_age   in milliseconds, or 0. An older transaction's ownership check must be repeated before it commits, and it
--             may have waited for a migration that changes its route.
--   policies  the statement may have waited for a migration, and run under a policy that the router does not know.
--
-- It runs as its caller and under the caller's search path, as the application's deferred triggers must.
create or replace function ringside.gate(
	ids pg_catalog.text[], schemas pg_catalog.text[], tables pg_catalog.text[], time_limit pg_catalog.text,
	max_age pg_catalog.int4, policies pg_catalog.bool) returns void
language plpgsql volatile as $$
declare
	closed pg_catalog.bool := false;
begin
	if pg_catalog.pg_current_xact_id_if_assigned() is not null then
		time_limit := pg_catalog.set_config('lock_timeout', time_limit, true);
		set constraints all immediate;
		closed := ringside.may_have_altered()
			or (pg_catalog.current_setting('ringside.unique_rows', true) operator(pg_catalog.<>) '') is true
			or (ringside.prepare_commit(ids, schemas, tables, false, time_limit) operator(pg_catalog.<>) '') is true;
	end if;
	if policies and not closed then
		closed := pg_catalog.current_setting('transaction_isolation') operator(pg_catalog.<>) 'read committed'
			or exists (select from pg_catalog.pg_policy);
	end if;
	if closed or max_age operator(pg_catalog.>) 0 and pg_catalog.clock_timestamp() operator(pg_catalog.>)
		(pg_catalog.now() operator(pg_catalog.+) (max_age operator(pg_catalog.*) '1 millisecond'::pg_catalog.interval))
	then
		raise exception 'the sidecar has to take part in this commit' using errcode = 'RS105';
	end if;
end $$;

-- Default privileges may withhold this.
grant execute on function ringside.gate(text[], text[], text[], text, int4, bool), ringside.may_have_altered()
	to public;
