-- How a transaction of the SQL endpoint tells its sidecar which cached rows it has changed (report.go, clienttx.go).
-- A write by key that may cascade uses the same triggers (cascade.go).
--
-- A keyspace's table has three triggers, in whose names ID stands for the table and the key columns (origin.Reporter):
--   ringside_report_ID           reports the keys of each changed row, by a notice
--   ringside_report_ID_end       lets the rows of a statement share their notices; without it each has its own
--   ringside_report_ID_truncate  reports that all rows have changed
-- Before COMMIT the sidecar calls prepare_commit (42-commit.sql), which names the tables whose triggers may have missed
-- a change.
--
-- The triggers keep their state in local settings, so a rollback to a savepoint takes it back with the rows:
--   ringside.reported    the number of keys that it has reported
--   ringside.keys_ID     a space, and the keys that await the end of their statement; empty: none may wait
--   ringside.unreported  each ID that has changes without keys, after a space
--
-- What clients' sessions call runs as ringside's role, and every role may execute it. So it must be harmless with any
-- arguments and on any table, by the rules in 13-guard.sql. To set the search path would add a sixth to the cost of a
-- row. So defer_reports and report do not, and must name the schema of every type, function, operator and collation.

-- defer_reports(id) lets keys wait, since a notice costs more than the change of a row. It is the condition of the
-- trigger that sends them. The server evaluates that when it queues the trigger, behind those of the statement's rows
-- and before it fires any. So keys wait only for a trigger that is sure to come, whichever table the statement names.
create or replace function ringside.defer_reports(id text) returns boolean
language plpgsql volatile security definer as $$
begin
	return pg_catalog.set_config(pg_catalog.textcat('ringside.keys_', id), pg_catalog.concat(
		pg_catalog.current_setting(pg_catalog.textcat('ringside.keys_', id), true), ' '), true) is not null;
end $$;

-- row_keys(table, operation, old, new, columns) is a changed row's old and new key, for columns that the generated code
-- lacks; null if one of them is gone. No key is longer than 1024 bytes.
create or replace function ringside.row_keys(tbl oid, operation text, old_row record, new_row record, columns text[])
returns text language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	col text;
	of_old text;
	of_new text;
	old_key text;
	new_key text;
begin
	foreach col in array columns loop
		if not ringside.has_column(tbl, col) then
			return null;
		end if;
		execute format('select concat(($1).%1$I), concat(($2).%1$I)', col) into of_old, of_new using old_row, new_row;
		old_key := concat_ws(',', old_key, encode(convert_to(left(of_old, 1025), 'UTF8'), 'hex'));
		new_key := concat_ws(',', new_key, encode(convert_to(left(of_new, 1025), 'UTF8'), 'hex'));
	end loop;
	return case
		when operation = 'INSERT' then new_key
		when operation = 'DELETE' or old_key = new_key then old_key
		else old_key || ' ' || new_key end || ' ';
end $$;

-- send_report(id, keys) raises INFO, which reaches the client whatever client_min_messages says. The message is id.
--   RS101  DETAIL is old and new keys, with spaces between. A key is its columns' texts in UTF-8, in hexadecimal, with
--          commas between: integers, uuids and text print alike under all settings.
--   RS102  rows have changed that are not reported: keys is null, or the transaction has reported twice as many as a
--          sidecar keeps (report.go). A row that changes often counts as often.
-- It returns the setting that it has changed.
create or replace function ringside.send_report(id text, keys text) returns text
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	reported int := ('0' || coalesce(current_setting('ringside.reported', true), ''))::int
		+ cardinality(string_to_array(btrim(keys), ' '));
begin
	if reported <= 400000 then
		raise info using errcode = 'RS101', message = id, detail = keys;
		return set_config('ringside.reported', reported::text, true);
	end if;
	raise info using errcode = 'RS102', message = id;
	if keys is not null then
		perform set_config('ringside.reported', '1', true); -- the sidecar drops this table's keys, so others fit
	end if;
	return set_config('ringside.unreported', concat(current_setting('ringside.unreported', true), ' ', id), true);
end $$;

-- report(id, column, ...) is the function of the three triggers; only that for rows has the columns. Each expression
-- that most rows pass shows in the cost of an UPDATE. An assignment costs less than PERFORM.
create or replace function ringside.report() returns trigger
language plpgsql volatile security definer as $$
declare
	setting pg_catalog.text := pg_catalog.textcat('ringside.keys_', tg_argv[0]);
	keys pg_catalog.text := pg_catalog.current_setting(setting, true);
	of_row pg_catalog.text;
begin
	if tg_nargs operator(pg_catalog.=) 1 or (pg_catalog.octet_length(keys) operator(pg_catalog.>) 1) is not true then
		if tg_nargs operator(pg_catalog.=) 1 then
			keys := case when tg_op operator(pg_catalog.=) 'TRUNCATE' then ringside.send_report(tg_argv[0], null)
				when pg_catalog.btrim(keys) operator(pg_catalog.<>) '' then ringside.send_report(tg_argv[0], keys) end;
			keys := pg_catalog.set_config(setting, '', true);
			return null;
		elsif pg_catalog.strpos(pg_catalog.current_setting('ringside.unreported', true), tg_argv[0])
			operator(pg_catalog.>) 0 then
			return null;
		end if;
		keys := case when keys operator(pg_catalog.<>) '' then keys end;
	end if;
	begin -- see 18-generate.sql
		-- begin generated
		-- end generated
	exception when undefined_column or datatype_mismatch then
		null; -- a column is gone, or its type has changed since the plan was made
	end;
	if pg_catalog.octet_length(keys) operator(pg_catalog.<) 512 and of_row is not null then
		keys := pg_catalog.set_config(setting, pg_catalog.textcat(keys, of_row), true);
		return null;
	end if;
	if of_row is null then
		of_row := ringside.row_keys(tg_relid, tg_op, old, new, tg_argv[1:]);
	end if;
	of_row := ringside.send_report(tg_argv[0], pg_catalog.textcat(coalesce(keys, ''), of_row));
	keys := case when keys is not null then pg_catalog.set_config(setting, ' ', true) end;
	return null;
end $$;

-- report_tree(table) is a table and all whose rows a query of it returns: partitions, and children by inheritance.
create or replace function ringside.report_tree(tbl oid) returns setof oid
language sql stable rows 2 as $$
	with recursive tree (oid) as (
		select tbl
		union
		select h.inhrelid from tree join pg_catalog.pg_inherits h on h.inhparent operator(pg_catalog.=) tree.oid
	)
	select oid from tree
$$;

-- reports(table, trigger) says that this very table has the trigger, and that it fires in every session. Its
-- condition must be an OR: before schema 15 it tested ringside.endpoint alone. pg_get_triggerdef would lock the table.
create or replace function ringside.reports(tbl oid, trigger_name name) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select exists (select from pg_trigger t where t.tgrelid = tbl and t.tgname = trigger_name and t.tgenabled = 'A'
		and t.tgfoid = 'ringside.report()'::regprocedure and t.tgqual::text ^@ '{BOOLEXPR')
$$;

-- can_skip_report(table, trigger) is reports for a trigger that a plain write can turn off: its condition has no test
-- for null, as those before schema 16 had.
create or replace function ringside.can_skip_report(tbl oid, trigger_name name) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select ringside.reports(tbl, trigger_name) and exists (select from pg_trigger t
		where t.tgrelid = tbl and t.tgname = trigger_name and strpos(t.tgqual::text, '{NULLTEST') = 0)
$$;

-- has_report(table, id) says that report_table has nothing to do. It takes no locks.
create or replace function ringside.has_report(tbl regclass, id text) returns boolean
language sql stable set search_path = pg_catalog, pg_temp as $$
	select bool_and(ringside.can_skip_report(c.oid, 'ringside_report_' || id)
		and (c.relkind = 'f' or ringside.reports(c.oid, 'ringside_report_' || id || '_truncate')
			and ringside.can_skip_report(c.oid, 'ringside_report_' || id || '_end'))) is true
	from ringside.report_tree(tbl) p(rel) join pg_class c on c.oid = p.rel
$$;

-- report_table(table, id, columns) puts the triggers on a table and all below it, or repairs them. It runs as its
-- caller, which must own the table. What is right already is neither changed nor locked.
--
-- The triggers fire in sessions that have the setting ringside.endpoint: a session of the endpoint can change that, but
-- cannot make it null again. Only the value id turns them off, for a plain write whose keys the sidecar knows
-- (45-plain.sql). They also fire in a transaction that has set ringside.reporting.
create or replace function ringside.report_table(tbl regclass, id text, columns text[]) returns void
language plpgsql volatile as $$
declare
	of_rows name := 'ringside_report_' || id;
	of_truncate name := 'ringside_report_' || id || '_truncate';
	of_end name := 'ringside_report_' || id || '_end';
	condition constant text := pg_catalog.format($when$pg_catalog.current_setting('ringside.endpoint', true)
		operator(pg_catalog.<>) %L or pg_catalog.current_setting('ringside.reporting', true) operator(pg_catalog.=) 'on'$when$,
		id);
	r record;
begin
	for r in
		select c.oid::pg_catalog.regclass as rel, c.relkind, c.relispartition and c.oid <> tbl as inherits_trigger
		from ringside.report_tree(tbl) p(rel) join pg_catalog.pg_class c on c.oid = p.rel order by c.oid <> tbl
	loop
		if not ringside.can_skip_report(r.rel, of_rows) then
			if not r.inherits_trigger then
				execute pg_catalog.format('create or replace trigger %I after insert or update or delete on %s
					for each row when (%s) execute function ringside.report(%s)', of_rows, r.rel, condition,
					(select pg_catalog.string_agg(pg_catalog.quote_literal(a.word), ', ' order by a.n)
						from pg_catalog.unnest(id || columns) with ordinality as a(word, n)));
			end if;
			execute pg_catalog.format('alter table only %s enable always trigger %I', r.rel, of_rows);
		end if;
		if r.relkind <> 'f' and not ringside.reports(r.rel, of_truncate) then
			execute pg_catalog.format('create or replace trigger %I after truncate on %s
				for each statement when (%s) execute function ringside.report(%L)', of_truncate, r.rel, condition, id);
			execute pg_catalog.format('alter table only %s enable always trigger %I', r.rel, of_truncate);
		end if;
		if r.relkind <> 'f' and not ringside.can_skip_report(r.rel, of_end) then
			execute pg_catalog.format('create or replace trigger %I after insert or update or delete on %s
				for each statement when ((%s) and ringside.defer_reports(%L)) execute function ringside.report(%4$L)',
				of_end, r.rel, condition, id);
			execute pg_catalog.format('alter table only %s enable always trigger %I', r.rel, of_end);
		end if;
	end loop;
	perform ringside.generate();
end $$;

-- Default privileges may withhold these rights. The server asks for the first when a table's owner adds a partition,
-- and for the second whenever anybody writes.
grant execute on function ringside.report(), ringside.defer_reports(text) to public;
