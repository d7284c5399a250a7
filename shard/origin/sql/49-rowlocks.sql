-- What the SQL endpoint puts into a query that locks rows in order (internal/sql/plan/scatter/locks.go). Both functions
-- run as the client, so they name every schema.

-- check_key_kept(table, condition, key, leaf, at) raises 40001 if the newest version of the row at a place no longer
-- meets the condition. Without a place it cannot tell that from a deletion, and raises the error for both.
create or replace function ringside.check_key_kept(
	tbl pg_catalog.regclass, condition pg_catalog.text, key pg_catalog.text[], leaf pg_catalog.regclass, at pg_catalog.tid)
returns void language plpgsql volatile as $$
declare
	newest pg_catalog.tid := pg_catalog.currtid2(leaf::pg_catalog.text, at);
	kept pg_catalog.bool := newest operator(pg_catalog.=) at;
begin
	if not kept then
		execute pg_catalog.format('select %s from only %s where ctid operator(pg_catalog.=) $2', condition, leaf)
			into kept using key, newest;
	end if;
	if kept is null then
		execute pg_catalog.format('select exists (select from %s where %s)', tbl, condition) into kept using key;
	end if;
	if not kept then
		raise serialization_failure using message = 'could not serialize access due to concurrent update',
			detail = 'Another transaction has changed the primary key of a row that the query was about to lock.',
			hint = 'Repeat the transaction.';
	end if;
end $$;

-- keeps_key(table, columns, key) is true, or raises 40001. It follows a candidate that the query has failed to lock by
-- its primary key, where one server would have followed the row to a new key. It is stable, so that it finds the row by
-- the query's snapshot.
create or replace function ringside.keeps_key(tbl pg_catalog.regclass, columns pg_catalog.text[], key pg_catalog.text[])
returns pg_catalog.bool language plpgsql stable parallel unsafe as $$
declare
	condition pg_catalog.text;
	leaf pg_catalog.regclass;
	at pg_catalog.tid;
begin
	if key[1] is null or ringside.has_snapshot() then -- above READ COMMITTED the lock itself raises the error
		return true;
	end if;
	select pg_catalog.string_agg(pg_catalog.format('%I = $1[%s]::%s', a.attname, c.n,
		pg_catalog.format_type(a.atttypid, a.atttypmod)), ' and ') into condition
	from pg_catalog.unnest(columns) with ordinality c(name, n)
	join pg_catalog.pg_attribute a on a.attrelid operator(pg_catalog.=) tbl and a.attname operator(pg_catalog.=) c.name;
	if pg_catalog.has_table_privilege(tbl, 'select') then -- a right on columns does not show the place
		execute pg_catalog.format('select tableoid, ctid from %s
			where %s and pg_catalog.has_table_privilege(tableoid, ''select'')', tbl, condition) into leaf, at using key;
	end if;
	perform ringside.check_key_kept(tbl, condition, key, leaf, at);
	return true;
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.keeps_key(regclass, text[], text[]), ringside.has_snapshot(),
	ringside.check_key_kept(regclass, text, text[], regclass, tid) to public;
