-- The one entry to those functions of 61-uniqueprobe.sql, 63-uniqueids.sql and 65-uniqueusual.sql that use rows.

-- share_of(vnodes, request) is the share of a call.
create or replace function ringside.share_of(bitmap bytea, request jsonb,
	out vnodes varbit, out here bytea[], out away bytea[])
language plpgsql stable as $$
begin
	vnodes := ('x' || encode(bitmap, 'hex'))::varbit;
	here := array(select convert_to(k, 'UTF8') from jsonb_array_elements_text(request->'here') k);
	away := array(select convert_to(k, 'UTF8') from jsonb_array_elements_text(request->'away') k);
end $$;

-- confirm_share(vnodes, request) raises an error unless the shard serves that share. The digest spares it the decoding
-- of the bitmap, while no rows move and no key is pinned.
create or replace function ringside.confirm_share(bitmap bytea, request jsonb) returns boolean
language plpgsql volatile as $$
declare
	share record;
begin
	if not request ?| '{here,away}' then
		begin
			return ringside.serves_digest(sha256(int4send(8 * length(bitmap)) || bitmap)); -- as bit_send has it
		exception when sqlstate 'RS002' then
			null;
		end;
	end if;
	share := ringside.share_of(bitmap, request);
	return ringside.serves_share(share.vnodes, share.here, share.away, false);
end $$;

-- unique_call(key, vnodes, request) answers a request. Both are JSON in UTF-8, and vnodes is the bitmap of the share.
--
-- It reads and writes any sharded table as ringside's role, and runs the functions of its owner. So it serves only
-- ringside's own sessions, and in a client's session only a sidecar: that has registered its key in one of its own.
-- No error of a lock, of a move or of a refusal leaves it, so the client's transaction stays usable.
create or replace function ringside.unique_call(key bytea, vnodes bytea, encoded bytea) returns bytea
language plpgsql volatile security definer set search_path = pg_catalog, pg_temp set jit = off
	set timezone = 'UTC' set datestyle = 'ISO, YMD' set intervalstyle = 'postgres' set extra_float_digits = 1
	set bytea_output = 'hex' set lc_monetary = 'C' set array_nulls = on set xmloption = content
	set quote_all_identifiers = off set lock_timeout = '5ms' as $$
declare
	request jsonb := convert_from(encoded, 'UTF8');
	op text := request->>'op';
	share record;
	answer jsonb;
	served boolean;
	hint text;
	n int := 0;
begin
	if op = 'take' and request->'later' is null and (current_setting('ringside.unique_rows', true) <> '') is not true then
		op := set_config('ringside.unique', 'over', true);
		return '{}';
	elsif not has_table_privilege(session_user, 'ringside.outbox', 'insert')
		and not exists (select from ringside.unique_key k where k.digest = sha256(key)) then
		return '{"unregistered": true}';
	end if;
	if request ? 'wait' then
		perform set_config('lock_timeout', request->>'wait', true);
	elsif op in ('register', 'give', 'list') then
		perform set_config('lock_timeout', '1s', true);
	end if;
	begin
		answer := case op
			when 'take' then ringside.take_usual(vnodes, request)
			when 'probe' then ringside.probe_usual(request) end;
		if answer is null then
			answer := '{}';
			share := ringside.share_of(vnodes, request);
			case op
			when 'register' then
				delete from ringside.unique_key k where k.at < now() - interval '7 days';
				insert into ringside.unique_key values (sha256(key)) on conflict (digest) do update set at = now();
			when 'take' then
				answer := ringside.take_rows(request, share);
			when 'probe' then
				for n_batch in 0..jsonb_array_length(request->'batches') - 1 loop
					n := n_batch;
					answer := jsonb_build_object('batch', n,
						'violation', ringside.probe_batch(request->'batches'->n, request, share));
					exit when answer->>'violation' is not null;
				end loop;
			when 'locate' then
				answer := ringside.locate_rows(request, share);
			when 'list' then
				answer := ringside.list_indexes(request);
			when 'scan' then
				answer := ringside.scan_rows(request, share);
			when 'give' then
				answer := jsonb_build_object('id', ringside.give_id(ringside.find_relation(request->>'name'),
					request->>'column', (request->'id')::bigint, coalesce((request->'ahead')::bigint, 0)));
			when 'recall' then
				perform ringside.recall_rows(request);
			when 'highest' then
				answer := jsonb_build_object('id',
					ringside.highest_id(ringside.find_relation(request->>'name'), request->>'column', request ? 'home'));
			end case;
		end if;
		if vnodes <> '' then -- afterwards, since rows may have left meanwhile
			served := ringside.confirm_share(vnodes, request);
		end if;
	exception when lock_not_available or deadlock_detected then
		answer := jsonb_build_object('blocked', true, 'batch', n);
	when sqlstate 'RS002' or sqlstate 'RS003' or sqlstate 'RS004' then
		answer := jsonb_build_object('moved', sqlerrm);
	when feature_not_supported then
		get stacked diagnostics hint = pg_exception_hint;
		answer := jsonb_build_object('refused', sqlerrm, 'hint', hint);
	end;
	return convert_to(answer::text, 'UTF8');
end $$;

-- Default privileges may withhold this.
grant execute on function ringside.unique_call(bytea, bytea, bytea) to public;
