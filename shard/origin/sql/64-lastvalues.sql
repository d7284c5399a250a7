-- currval and lastval for the clients of the SQL endpoint (package sequences). A server keeps these values in the
-- session, and nothing can put them into another one without setting the sequence. So the sidecar reads them before a
-- client loses its session, and gives them as arguments to the functions that it puts in place of the built-in ones.
-- All run with the caller's rights.

-- last_values(sequences) returns what the session has for currval, and as sequence 0 for lastval. Null stands for all
-- sequences. A number is null if it cannot be read: the session's next client must not wait for a migration's lock.
create or replace function ringside.last_values(sequences oid[], out sequence oid, out number bigint)
returns setof record language plpgsql volatile set search_path = pg_catalog, pg_temp set lock_timeout = 1 as $$
begin
	if sequences is null then
		sequences := array(select q.seqrelid from pg_sequence q join pg_class c on c.oid = q.seqrelid
			where not pg_is_other_temp_schema(c.relnamespace));
	end if;
	foreach sequence in array sequences || 0::oid loop
		begin
			number := case when sequence = 0 then lastval() else currval(sequence) end;
		exception when object_not_in_prerequisite_state then
			continue;
		when others then
			number := null;
		end;
		return next;
	end loop;
end $$;

-- currval(sequence, sequences, numbers, complete) prefers the session's own value, which is the later one. A null
-- number is a value that the sidecar does not know, and without complete there may be more of those.
create or replace function ringside.currval(sequence regclass, sequences oid[], numbers bigint[], complete boolean)
returns bigint language plpgsql volatile strict set search_path = pg_catalog, pg_temp as $$
declare
	place int := array_position(sequences, sequence::oid);
begin
	return currval(sequence);
exception when object_not_in_prerequisite_state then
	if numbers[place] is not null then
		return numbers[place];
	elsif place is null and complete then
		raise exception using errcode = sqlstate, message = sqlerrm;
	end if;
	raise exception using errcode = 'feature_not_supported', hint = 'Read the id with INSERT ... RETURNING.',
		message = format('ringside does not know the last value that this connection has drawn from %s', sequence);
end $$;

-- lastval(sequence, number) does likewise. The sequence is 0 if the sidecar does not know which one it was.
create or replace function ringside.lastval(sequence oid, number bigint)
returns bigint language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
begin
	return lastval();
exception when object_not_in_prerequisite_state then
	if number is null then
		raise exception using errcode = 'feature_not_supported', hint = 'Read the id with INSERT ... RETURNING.',
			message = 'ringside does not know the last value that this connection has drawn from a sequence';
	elsif sequence = 0 then
		return number;
	elsif not exists (select from pg_sequence q where q.seqrelid = sequence) then
		raise exception using errcode = sqlstate, message = sqlerrm;
	end if;
	return ringside.currval(sequence, array[sequence], array[number], true); -- setval may have changed it
end $$;

-- unless_new_trigger(number, tables, known) returns null instead of number if one of the tables has a trigger that the
-- sidecar did not know. For each table, known has the OIDs of its triggers' functions, with spaces between them.
create or replace function ringside.unless_new_trigger(number bigint, tables oid[], known text[])
returns bigint language plpgsql stable strict set search_path = pg_catalog, pg_temp as $$
begin
	for i in 1 .. cardinality(tables) loop
		if exists (select from pg_trigger t where t.tgrelid = tables[i] and not t.tgisinternal
			and t.tgenabled in ('O', 'A') and t.tgname !~ '^ringside_'
			and t.tgfoid <> all (string_to_array(known[i], ' ')::oid[])) then
			return null;
		end if;
	end loop;
	return number;
end $$;

-- This currval first applies unless_new_trigger. For each sequence, earlier counts the first tables, which were written
-- before its number was drawn.
create or replace function ringside.currval(sequence regclass, sequences oid[], numbers bigint[], complete boolean,
	earlier int[], tables oid[], known text[])
returns bigint language plpgsql volatile strict set search_path = pg_catalog, pg_temp as $$
declare
	place int := array_position(sequences, sequence::oid);
	later int := earlier[place] + 1;
begin
	if place is not null then
		numbers[place] := ringside.unless_new_trigger(numbers[place], tables[later:], known[later:]);
	end if;
	return ringside.currval(sequence, sequences, numbers, complete);
end $$;

-- Default privileges may withhold these rights.
grant execute on function ringside.last_values(oid[]), ringside.currval(regclass, oid[], bigint[], boolean),
	ringside.lastval(oid, bigint), ringside.unless_new_trigger(bigint, oid[], text[]),
	ringside.currval(regclass, oid[], bigint[], boolean, int[], oid[], text[]) to public;
