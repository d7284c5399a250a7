-- Generated code. PL/pgSQL keeps a plan only for what its text names, and plans an EXECUTE anew each time. So the
-- names of the key columns are written into ringside.guard, ringside.report and ringside.report_values, and the OIDs
-- of tables into ringside.sound_tables and ringside.unique_facts. The functions keep their own names and OIDs, by
-- which older sidecars know the triggers.
--
-- The code saves time and decides nothing: for a column or a table that it lacks, each function has a slower way.

-- trigger_columns(function) lists the columns that its triggers name after their first argument, the most common
-- first. Any role can make such a trigger, so only plain names get into the code.
create or replace function ringside.trigger_columns(func regprocedure) returns setof text[]
language sql stable set search_path = pg_catalog, pg_temp as $body$
	select a.words[2:t.tgnargs]
	from pg_trigger t join pg_class c on c.oid = t.tgrelid and c.relpersistence <> 't',
		string_to_array(encode(t.tgargs, 'escape'), $zero$\000$zero$) a(words)
	where t.tgfoid = func and t.tgparentid = 0 and t.tgnargs > 1
		and not exists (select from unnest(a.words[2:t.tgnargs]) w where w collate "C" !~ '^[A-Za-z0-9_]{1,63}$')
	group by 1 order by count(*) desc, 1 limit 100
$body$;

-- unique_facts_code(tables) is a binary search among some OIDs, which are sorted.
create or replace function ringside.unique_facts_code(tables oid[]) returns text
language plpgsql immutable strict as $$
declare
	half int := cardinality(tables) / 2;
begin
	if half = 0 then
		return format('if tbl = %1$L::oid then return ringside.find_unique_facts_once(%1$L::oid); end if;', tables[1]);
	end if;
	return format(E'if tbl < %L::oid then\n\t%s\n\telse\n\t%s\n\tend if;', tables[half + 1],
		ringside.unique_facts_code(tables[:half]), ringside.unique_facts_code(tables[half + 1:]));
end $$;

-- regenerated() lists the statements that bring the generated code in line with the triggers.
create or replace function ringside.regenerated() returns setof text
language plpgsql stable set search_path = pg_catalog, pg_temp as $body$
declare
	guard_branch constant text := $code$if col = '%1$s' then
		old_text := case when old."%1$s" is not null then concat(old."%1$s") end;
		new_text := case when new."%1$s" is not null then concat(new."%1$s") end;
	$code$;
	report_branch constant text := $code$if tg_nargs operator(pg_catalog.=) %s and %s then
		of_row := pg_catalog.concat(%s, ' ',
			case when %s then case when tg_op operator(pg_catalog.=) 'UPDATE' then pg_catalog.concat(%s, ' ') end end);
	$code$;
	comma constant text := $code$, ',', $code$;
	is_named constant text := $code$tg_argv[%s] operator(pg_catalog.=) '%s'$code$;
	differs constant text := $code$pg_catalog.concat(old."%1$s") collate pg_catalog."C"
		operator(pg_catalog.<>) pg_catalog.concat(new."%1$s")$code$;
	hex constant text := $code$pg_catalog.encode(
		pg_catalog.convert_to(pg_catalog.left(pg_catalog.concat(%s), 1025), 'UTF8'), 'hex')$code$;
	values_branch constant text := $code$if tg_argv[3] operator(pg_catalog.=) '%s' then
		ids := pg_catalog.concat(%s);
		if tg_op operator(pg_catalog.=) 'UPDATE' and (%s) then
			ids := pg_catalog.concat(ids, %s);
		end if;
	$code$;
	value_token constant text := $code$case when %1$s is not null then pg_catalog.textcat(pg_catalog.left(pg_catalog.encode(
		pg_catalog.sha256(pg_catalog.decode(pg_catalog.replace(pg_catalog.concat(%1$s) collate pg_catalog."C",
		pg_catalog.chr(92), pg_catalog.repeat(pg_catalog.chr(92), 2)), 'escape')), 'hex'), 8), tg_argv[%2$s]) end$code$;
begin
	return query
	select d.wanted
	from (values
		('ringside.guard()'::regprocedure, (
			select string_agg(format(guard_branch, t.columns[1]), 'els' order by t.n) || 'end if;'
			from ringside.trigger_columns('ringside.guard()') with ordinality t(columns, n))),
		('ringside.report()', (
			select string_agg(b.code, 'els' order by t.n) || 'end if;'
			from ringside.trigger_columns('ringside.report()') with ordinality t(columns, n), lateral (
				select format(report_branch, count(*) + 1,
					string_agg(format(is_named, c.n, c.name), ' and ' order by c.n),
					string_agg(format(hex, format('coalesce(new."%1$s", old."%1$s")', c.name)), comma order by c.n),
					string_agg(format(differs, c.name), ' or ' order by c.n),
					string_agg(format(hex, format('old."%s"', c.name)), comma order by c.n))
				from unnest(t.columns) with ordinality c(name, n)) b(code))),
		(to_regprocedure('ringside.report_values()'), (
			select string_agg(b.code, 'els' order by t.tables desc, t.columns) || 'end if;'
			from (
				select a.columns, count(*) from pg_trigger g join pg_class c on c.oid = g.tgrelid and c.relpersistence <> 't',
					split_part(encode(g.tgargs, 'escape'), $zero$\000$zero$, 4) a(columns)
				where g.tgfoid = to_regprocedure('ringside.report_values()') and g.tgparentid = 0
					and a.columns collate "C" ~ '^[A-Za-z0-9_]{1,63}(,[A-Za-z0-9_]{1,63}){0,7}$'
				group by 1 order by 2 desc, 1 limit 100
			) t(columns, tables), lateral (
				select format(values_branch, t.columns,
					string_agg(format(value_token, format('coalesce(new."%1$s", old."%1$s")', c.name), c.n + 3), ', ' order by c.n),
					string_agg(format(differs, c.name), ' or ' order by c.n),
					string_agg(format(value_token, format('old."%s"', c.name), c.n + 3), ', ' order by c.n))
				from string_to_table(t.columns, ',') with ordinality c(name, n)) b(code))),
		('ringside.sound_tables()', (
			select string_agg(distinct format(', %L::oid', t.tgrelid), '')
			from pg_trigger t join pg_class c on c.oid = t.tgrelid and c.relpersistence <> 't'
			where t.tgfoid = 'ringside.report()'::regprocedure)),
		(to_regprocedure('ringside.unique_facts(oid)'), (
			select ringside.unique_facts_code(array_agg(distinct t.tgrelid order by t.tgrelid))
			from pg_trigger t join pg_class c on c.oid = t.tgrelid and c.relpersistence <> 't'
			where t.tgfoid = 'ringside.guard()'::regprocedure and c.relkind = 'r' and not c.relispartition))
	) f(func, code), pg_get_functiondef(f.func) present,
		regexp_replace(present, $re$(-- begin generated\n).*(\t-- end generated)$re$,
			concat($re$\1$re$, E'\t' || f.code || E'\n', $re$\2$re$)) d(wanted)
	where d.wanted <> present;
end $body$;

-- generate() renews the generated code, if the caller's role may. It locks no table and waits for nobody: of two
-- replacements at once one would fail, so it leaves the work to a later call if another transaction is at it. Sidecars
-- call it when they start, and whenever they look for what the endpoint needs. The numbers of the shard columns become
-- outdated on the same occasions, so it renews those too.
create or replace function ringside.generate() returns void
language plpgsql volatile as $$
declare
	statement text;
begin
	perform ringside.note_shard_columns();
	if (select pg_catalog.pg_has_role(p.proowner, 'usage') and pg_catalog.has_schema_privilege(p.pronamespace, 'create')
		from pg_catalog.pg_proc p where p.oid = 'ringside.guard()'::pg_catalog.regprocedure)
		and exists (select from ringside.regenerated()) then
		if pg_catalog.pg_try_advisory_xact_lock(x'52530003'::int, 1) then
			for statement in select ringside.regenerated() loop
				execute statement;
			end loop;
		end if;
	end if;
end $$;
