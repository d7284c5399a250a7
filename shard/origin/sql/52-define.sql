-- DDL on reference tables (50-reference.sql). The SQL endpoint runs it on every shard, between begin_definition() and
-- end_definition(). DDL that fills a column, as by a default of now() or random(), gives each shard other values. The
-- endpoint sees that by the digests, and sends the home shard's rows to the copies (51-replicate.sql).

-- reference_contents() has a text for each reference table, which changes when DDL gives its rows new values.
create or replace function ringside.reference_contents() returns table (tbl regclass, contents text)
language sql stable set search_path = pg_catalog, pg_temp as $$
	select c.oid::regclass, concat_ws('/', c.oid, c.relfilenode,
		(select max(a.attnum) from pg_attribute a where a.attrelid = c.oid and a.atthasmissing))
	from pg_trigger t join pg_class c on c.oid = t.tgrelid where t.tgname = 'ringside_reference'
$$;

-- begin_definition() lets the next statement truncate reference tables. It returns the shards that have copies, as a
-- JSON array in UTF-8.
create or replace function ringside.begin_definition() returns bytea
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform ringside.hold_references('define');
	perform set_config('ringside.reference_contents',
		array(select r.contents from ringside.reference_contents() r)::text, true);
	return (select convert_to(coalesce(json_agg(distinct c.shard), '[]')::text, 'UTF8') from ringside.reference_copy c);
end $$;

-- mute_copies() disables the triggers that DDL has just made or enabled on copies.
create or replace function ringside.mute_copies() returns void
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp as $$
begin
	perform ringside.mute_reference(t.tgrelid) from pg_trigger t
	where case when t.tgname = 'ringside_reference' then ringside.reference_kind(t.tgrelid) = 'copy' end;
end $$;

-- end_definition() returns the reference tables that the statement has filled or rewritten, by their quoted names in
-- UTF-8, each with a digest of its rows. It reads them as its caller, which has altered them.
create or replace function ringside.end_definition() returns table (name bytea, digest text)
language plpgsql volatile set search_path = pg_catalog, pg_temp set quote_all_identifiers = off
	set row_security = off as $$
declare
	tbl regclass;
begin
	perform set_config('ringside.reference', '', true), ringside.mute_copies();
	for tbl in
		select r.tbl from ringside.reference_contents() r
		where case when r.contents <> all(current_setting('ringside.reference_contents')::text[])
			then ringside.has_lock(r.tbl, '{AccessExclusiveLock}') and pg_relation_size(r.tbl) > 0 end
	loop
		name := convert_to(tbl::text, 'UTF8');
		execute format($digest$
			select sum(('x' || encode(sha256(convert_to(ringside.row_text(t.*), 'UTF8')), 'hex'))::bit(64)::bigint)
			from only %s t$digest$, tbl) into digest;
		return next;
	end loop;
end $$;

-- note_reference_row(table, text) notes a row as if it had been updated.
create or replace function ringside.note_reference_row(tbl oid, row_text text) returns void
language sql volatile security definer set search_path = pg_catalog, pg_temp as $$
	insert into ringside.reference_change (n, tbl, old_row, new_row)
	values (ringside.count_reference_row(), tbl, row_text, row_text)
$$;

-- resend_reference(name) notes all rows of a table that end_definition has returned, for take_references.
create or replace function ringside.resend_reference(name bytea) returns void
language plpgsql volatile set search_path = pg_catalog, pg_temp set row_security = off as $$
declare
	tbl regclass := convert_from(name, 'UTF8');
begin
	execute format('select count(ringside.note_reference_row($1, ringside.row_text(t.*))) from only %s t', tbl)
		using tbl::oid;
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.reference_contents(), ringside.has_lock(oid, text[]), ringside.begin_definition(),
	ringside.mute_copies(), ringside.end_definition(), ringside.note_reference_row(oid, text),
	ringside.resend_reference(bytea) to public;
