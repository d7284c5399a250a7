-- How a keyed table tells which values a write concerns (package tabletoken). The rules of 41-report.sql apply.
--
-- The table has the row trigger ringside_report_ID_values, which its partitions inherit, also those of the future. The
-- statement trigger of 46-token.sql then fires only for TRUNCATE. The row trigger's arguments are:
--   0   the name of the local setting that counts the transaction's rows, by its length
--   1   the bulk token and the table's own, which stand for any row
--   2   the table's own token, or nothing if that is off
--   3   the keyed columns, with commas between
--   4.. for each of those, the second half of its values' ids

-- count_row(id) is part of the trigger's condition, which queues only the first 2,001 rows. So a large write needs
-- no memory for the others, and hardly any time. The queued rows fire at the end of the statement, and see the count.
create or replace function ringside.count_row(id text) returns boolean
language plpgsql volatile security definer as $$
begin
	return pg_catalog.set_config(pg_catalog.textcat('ringside.rows_', id), pg_catalog.concat(
		pg_catalog.current_setting(pg_catalog.textcat('ringside.rows_', id), true), '.'), true) is not null;
end $$;

-- value_tokens(table, old, new, columns, halves) has the ids of a changed row, for columns that the generated code
-- lacks; null if one of them is gone.
create or replace function ringside.value_tokens(tbl oid, old_row record, new_row record, columns text[], halves text[])
returns text language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
	ids text := '';
	texts text[];
begin
	for i in 1 .. cardinality(columns) loop
		if not ringside.has_column(tbl, columns[i]) then
			return null;
		end if;
		execute format('select array[concat(($1).%1$I) collate "C", concat(($2).%1$I)]', columns[i])
			into texts using old_row, new_row;
		ids := ids || (select string_agg(distinct left(encode(sha256(bytes), 'hex'), 8) || halves[i], '')
			from unnest(texts) t, decode(replace(t, chr(92), repeat(chr(92), 2)), 'escape') bytes);
	end loop;
	return ids;
end $$;

-- report_values() ends the tokens of a row's old and new values, changed or not. It ends the bulk token instead once
-- the transaction has written 2,000 rows of the table, or has ended 1,000 tokens. A session prepares each expression
-- anew in each transaction, so the function has few.
--
-- A value's bytes are hashed as they are, since a conversion can fail. Readers use a text column only if those are
-- UTF-8.
create or replace function ringside.report_values() returns trigger
language plpgsql volatile security definer as $$
declare
	ended pg_catalog.text := coalesce(pg_catalog.current_setting('ringside.ended', true), '');
	ids pg_catalog.text;
	logged pg_catalog.pg_lsn;
begin
	if pg_catalog.octet_length(pg_catalog.current_setting(tg_argv[0], true))
			operator(pg_catalog.<@) '[1,2000]'::pg_catalog.int4range
		and pg_catalog.octet_length(ended) operator(pg_catalog.<) 16000 then
		begin -- see 18-generate.sql
			-- begin generated
			-- end generated
		exception when undefined_column or datatype_mismatch then
			null; -- a column is gone, or its type has changed since the plan was made
		end;
		if ids is null then
			ids := ringside.value_tokens(tg_relid, old, new, pg_catalog.string_to_array(tg_argv[3], ','), tg_argv[4:]);
		end if;
	end if;
	ids := coalesce(pg_catalog.textcat(ids,
		case when pg_catalog.strpos(ended, tg_argv[2]) operator(pg_catalog.=) 0 then tg_argv[2] else '' end), tg_argv[1]);
	if pg_catalog.strpos(ended, ids) operator(pg_catalog.>) 0 then
		return null;
	end if;
	-- The rest is end_token, whose call and search path would show in the cost of a one-row commit.
	ended := pg_catalog.set_config('ringside.ended', pg_catalog.textcat(ended, ids), true);
	if pg_catalog.current_setting('wal_level') operator(pg_catalog.=) 'logical' then
		logged := pg_catalog.pg_logical_emit_message(true, 'ringside_token', ids);
	end if;
	if pg_catalog.current_setting('ringside.endpoint', true) is not null
		or pg_catalog.current_setting('ringside.reporting', true) operator(pg_catalog.=) 'on' then
		raise info using errcode = 'RS106', message = ids;
		ended := pg_catalog.set_config('ringside.reported', case
			when pg_catalog.current_setting('ringside.reported', true) operator(pg_catalog.<>) ''
			then pg_catalog.current_setting('ringside.reported') else '0' end, true);
	end if;
	return null;
end $$;

-- stays_at(epoch) says that the shard has not passed the epoch by which its caller has decided, and keeps it from
-- doing so until the commit. stop_reporting has the race. FOR SHARE would leave a mark that slows hold_view down.
create or replace function ringside.stays_at(at_epoch bigint) returns boolean
language plpgsql volatile as $$
begin
	update ringside.view v set phase = v.phase where v.epoch <= at_epoch;
	return found;
end $$;

-- drop_values_trigger(table, trigger, epoch) is stop_reporting for the row trigger.
create or replace function ringside.drop_values_trigger(tbl regclass, trigger_name name, at_epoch bigint) returns void
language plpgsql volatile as $$
begin
	if ringside.stays_at(at_epoch) then
		execute pg_catalog.format('drop trigger if exists %I on %s', trigger_name, tbl);
	end if;
end $$;

-- key_table(table, id, arguments, epoch) gives a table and its partitions the triggers of a keyed table or, without
-- arguments, those of an unkeyed one. It changes all at once, since readers go on using the tokens that stay. It runs
-- as its caller, which must own the tables and have locked them.
--
-- The triggers' row versions are in the keys of results, since a write may have been missed in between. Unless it adds
-- a column, this change misses none. So the statement trigger's further arguments say that the versions of this
-- transaction continue the former ones (pgcatalog.TokenTriggersSQL).
create or replace function ringside.key_table(tbl regclass, id text, arguments text[], at_epoch bigint) returns void
language plpgsql volatile as $$
declare
	of_rows name := 'ringside_report_' || id || '_values';
	members regclass[] := array(select c.oid from ringside.report_tree(tbl) p(rel) join pg_catalog.pg_class c on c.oid = p.rel
		where c.relkind in ('r', 'p') and (c.oid = tbl or c.relispartition));
	member regclass;
	lineages jsonb;
begin
	if not ringside.stays_at(at_epoch) then
		return;
	end if;
	if pg_catalog.cardinality(arguments) = 0 then
		perform ringside.drop_values_trigger(tbl, of_rows, at_epoch);
		perform ringside.report_changes(m, id) from pg_catalog.unnest(members) m;
		return;
	end if;
	select pg_catalog.jsonb_object_agg(g.tgrelid, case when g.xmin = v.xmin and g.xmin::text = w.words[2] then w.words[3]
		else pg_catalog.concat_ws(' ', g.xmin, v.xmin) end) into lineages
	from pg_catalog.pg_trigger g join pg_catalog.pg_trigger v on v.tgrelid = g.tgrelid and v.tgname = of_rows,
		pg_catalog.string_to_array(pg_catalog.encode(g.tgargs, 'escape'), $zero$\000$zero$) w(words),
		pg_catalog.split_part(pg_catalog.encode(v.tgargs, 'escape'), $zero$\000$zero$, 4) former(columns)
	where g.tgrelid = any (members) and g.tgname = 'ringside_report_any_change'
		and pg_catalog.string_to_array(former.columns, ',') @> pg_catalog.string_to_array(arguments[4], ',');
	execute pg_catalog.format('create or replace trigger %I after insert or update or delete on %s for each row
		when ((pg_catalog.octet_length(pg_catalog.current_setting(%L, true)) operator(pg_catalog.>) 2000) is not true
			and ringside.count_row(%L)) execute function ringside.report_values(%s)', of_rows, tbl, arguments[1], id,
		(select pg_catalog.string_agg(pg_catalog.quote_literal(a.word), ', ' order by a.n)
			from pg_catalog.unnest(arguments) with ordinality as a(word, n)));
	foreach member in array members loop
		execute pg_catalog.format('create or replace trigger ringside_report_any_change after truncate on %s
			for each statement execute function ringside.report_change(%L%s)', member, arguments[2],
			case when lineages ? member::oid::text then pg_catalog.format(', %L, %L',
				pg_catalog.pg_current_xact_id()::xid, lineages ->> member::oid::text) end);
		execute pg_catalog.format('alter table only %s enable always trigger ringside_report_any_change,
			enable always trigger %I', member, of_rows);
	end loop;
	perform ringside.generate();
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.report_values(), ringside.count_row(text) to public;

select ringside.generate();
