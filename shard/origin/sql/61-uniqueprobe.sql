-- What a sidecar asks of a shard to keep values unique in the cluster (60-unique.sql). All of it goes through
-- 62-uniquecall.sql. internal/unique/messages.go describes the requests and the answers.
--
-- A batch is rows of one table or partition: its quoted "table" and "root", the names of some "columns", and "rows" as
-- arrays of texts. A share is the shard keys that the sidecar's map gives this shard, as a record of the arguments of
-- serves_share (43-share.sql). Any other row is a copy that a move has made or left, and does not count.

-- The digests of the keys by which sidecars call unique_call in their clients' sessions.
create table if not exists ringside.unique_key (
	digest bytea primary key,
	at     timestamptz not null default now()
);

create or replace function ringside.in_share(key text, share record) returns boolean
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	return coalesce(convert_to(key, 'UTF8') = any (share.here)
		or convert_to(key, 'UTF8') <> all (share.away) and get_bit(share.vnodes, ringside.vnode(key)) = 1, false);
end $$;

-- row_texts_sql(columns) is an expression for a row of a batch, made from the row t.
create or replace function ringside.row_texts_sql(columns name[]) returns text
language plpgsql immutable as $$
begin
	return (select 'array[' || string_agg(format('case when num_nulls(t.%1$I) = 0 then concat(t.%1$I) end', c), ', ') || ']'
		from unnest(columns) c);
end $$;

-- batch_sql(table, batch) is a query that gives the rows in $1 their columns and types, and numbers them from 0.
create or replace function ringside.batch_sql(tbl regclass, batch jsonb) returns text
language plpgsql stable as $$
begin
	return (
		select 'select j.n - 1 as ringside_n, ' || string_agg(format(
			'case when j.r->>%1$s is not null then (j.r->>%1$s)::%2$s end %3$s as %4$I', c.n - 1,
			format_type(a.atttypid, a.atttypmod), 'collate ' || nullif(a.attcollation, 0)::regcollation, a.attname), ', ')
			|| ' from jsonb_array_elements($1) with ordinality j(r, n)'
		from jsonb_array_elements_text(batch->'columns') with ordinality c(name, n)
		cross join lateral (select * from pg_attribute x where x.attrelid = tbl and x.attname = c.name::name offset 0) a);
end $$;

-- conflicts_sql(index, given, among) is a query that pairs each row c of the query given with the rows h of among that
-- it conflicts with in an index. c.ringside_values and h.ringside_values are their keys, as an error shows them.
create or replace function ringside.conflicts_sql(idx regclass, given text, among text, outputs text) returns text
language plpgsql stable as $$
begin
	return (
		select format('(select ringside_n, %1$s, concat_ws('', '', %2$s) as ringside_values from (%3$s) g where %4$s offset 0) c
			cross join lateral (
				select %5$s, concat_ws('', '', %2$s) as ringside_values from %6$s where %4$s and %7$s offset 0) h',
			string_agg(format('%s as ringside_%s', e.sql, n), ', '),
			string_agg(format('case when num_nulls(%1$s) = 0 then concat(%1$s) else ''null'' end', e.sql), ', ' order by n),
			given, min(coalesce(pg_get_expr(x.indpred, x.indrelid), 'true')), outputs, among,
			string_agg(format('(%s %s operator(%s.%s) c.ringside_%s %s)', e.sql,
				'collate ' || nullif(x.indcollation[n - 1], 0)::regcollation, o.oprnamespace::regnamespace, o.oprname, n,
				case when (to_jsonb(x)->'indnullsnotdistinct')::boolean
					then format('or %s is null and c.ringside_%s is null', e.sql, n) end), ' and '))
		from pg_index x cross join lateral generate_series(1, x.indnkeyatts) n
		cross join lateral (select '(' || pg_get_indexdef(idx, n, false) || ')') e(sql)
		join pg_operator o on o.oid = coalesce(
			(select k.conexclop[n] from pg_constraint k
				where k.conrelid = x.indrelid and k.conindid = idx and k.contype = 'x'),
			(select p.amopopr from pg_opclass s join pg_amop p on (p.amopfamily, p.amoplefttype, p.amoprighttype)
				= (s.opcfamily, s.opcintype, s.opcintype) where s.oid = x.indclass[n - 1] and p.amopstrategy = 3))
		where x.indexrelid = idx);
end $$;

-- owners_path(table) is a search path by which the functions of a table's indexes and checks find what they name
-- without a schema.
create or replace function ringside.owners_path(tbl regclass) returns text
language plpgsql stable as $$
begin
	return pg_catalog.format('pg_catalog, %s, public, pg_temp',
		(select c.relnamespace::regnamespace from pg_catalog.pg_class c where c.oid = tbl));
end $$;

-- as_owners(table) sets that path until the calling function ends. That function must set the search path too.
create or replace function ringside.as_owners(tbl regclass) returns text
language plpgsql volatile as $$
begin
	return pg_catalog.set_config('search_path', ringside.owners_path(tbl), true);
end $$;

-- holders(table, index, batch, share) lists the rows that rows of a batch conflict with, by the statement's snapshot.
create or replace function ringside.holders(tbl regclass, idx regclass, batch jsonb, share record)
returns table (n bigint, given text, held text, at tid, key text, counts boolean)
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	query text := ringside.conflicts_sql(idx, ringside.batch_sql(tbl, batch), tbl::text,
		format('ctid as at, %I::text as key', ringside.shard_by(tbl)));
begin
	perform ringside.as_owners(tbl);
	return query execute 'select c.ringside_n, c.ringside_values, h.ringside_values, h.at, h.key,
		ringside.in_share(h.key, $2) from ' || query || ' order by 1' using batch->'rows', share;
end $$;

create or replace function ringside.end_trial(tried bigint) returns void
language plpgsql volatile as $$
begin
	raise sqlstate 'RS104';
end $$;

-- trial_sql(table, batch, deletes) is the statement of try_rows. $1 is the rows, and with deletes $2 is the copies.
create or replace function ringside.trial_sql(tbl regclass, batch jsonb, deletes boolean) returns text
language plpgsql stable as $$
declare
	stored text := (select string_agg(quote_ident(a.attname), ', ') from pg_attribute a
		where a.attrelid = tbl and a.attnum > 0 and a.attgenerated = '' and batch->'columns' ? a.attname);
begin
	return format('with %s tried as (insert into %s (%s) overriding system value select %3$s from (%s) g %s returning 1)
		select ringside.end_trial(count(*)) from tried',
		case when deletes then format('gone as (delete from only %s where ctid = any ($2) returning 1),', tbl) end,
		tbl, stored, ringside.batch_sql(tbl, batch), case when deletes then 'where (select count(*) from gone) >= 0' end);
end $$;

-- try_rows(table, batch, copies) inserts the rows in a subtransaction that it rolls back. So the table's own indexes
-- compare them with all rows, also with those that are not committed or not in the snapshot. It first deletes the rows
-- at copies. The statement fails before its end, so no AFTER trigger fires and no foreign key is checked.
-- It returns the error of an index, or null.
create or replace function ringside.try_rows(tbl regclass, batch jsonb, copies tid[]) returns jsonb
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	query text := ringside.trial_sql(tbl, batch, copies <> '{}');
	message text;
	detail text;
	index_name text;
begin
	if ringside.runs_before(tbl, case when copies = '{}' then 4 else 4 + 8 end, false) then
		perform set_config('session_replication_role', 'replica', true);
	end if;
	perform ringside.as_owners(tbl);
	execute query using batch->'rows', copies;
	raise sqlstate 'RS104';
exception when sqlstate 'RS104' then
	return null;
when unique_violation or exclusion_violation then
	get stacked diagnostics message = message_text, detail = pg_exception_detail, index_name = constraint_name;
	return jsonb_build_object('constraint', index_name, 'message', message, 'detail', detail);
when check_violation then -- the row has passed on its own shard, so the check reads rows that this one lacks
	get stacked diagnostics index_name = constraint_name;
	raise feature_not_supported using hint = 'Make that check in a trigger.', message = format(
		'the constraint %I of %s reads other rows, so its unique values cannot be tried on all shards', index_name, tbl);
end $$;

-- describe_index(table, index) is what an error says of an index.
create or replace function ringside.describe_index(tbl regclass, idx regclass) returns jsonb
language sql stable as $$
	select jsonb_build_object('schema', n.nspname, 'table', c.relname, 'constraint', i.name, 'index', i.root,
		'exclusion', i.exclusion, 'columns', i.columns, 'label', (
			select string_agg(pg_get_indexdef(idx, k, true), ', ' order by k)
			from pg_index x, generate_series(1, x.indnkeyatts) k where x.indexrelid = describe_index.idx))
	from ringside.unique_indexes(tbl, null) i, pg_class c join pg_namespace n on n.oid = c.relnamespace
	where i.idx = describe_index.idx and c.oid = tbl
$$;

-- await_committers(root) waits for the transactions that are checking the deferrable constraints of a table, or have
-- done so and not ended. A trial would not wait for their rows.
create or replace function ringside.await_committers(root text) returns void
language plpgsql volatile as $$
begin
	perform pg_advisory_xact_lock(x'52530030'::int, hashtext(root));
	raise sqlstate 'RS104';
exception when sqlstate 'RS104' then
	return;
end $$;

-- probe_batch(batch, request, share) returns the first conflict of a batch with the rows of the share, or null.
--
-- Nearly always the trial passes. If not, a query tells whether the other row counts. The trial is then repeated
-- without those that do not, since their conflict may have hidden one with a row that is not committed.
create or replace function ringside.probe_batch(batch jsonb, request jsonb, share record) returns jsonb
language plpgsql volatile as $$
declare
	leaf regclass := ringside.find_relation(batch->>'table');
	tbl regclass := coalesce(leaf, ringside.find_relation(batch->>'root')); -- partitions may differ from shard to shard
	searches boolean := request ? 'only';
	tries boolean := not searches and request->'later' is null;
	immediate boolean;
	copies tid[];
	failed jsonb;
	found_first jsonb;
	i record;
	h record;
begin
	if tbl is null then
		return null;
	elsif leaf is null and not searches then
		return ringside.probe_partitions(tbl, batch, request, share);
	elsif ringside.shard_by(tbl) is null then
		perform ringside.refuse_unprobed(format('an index of %s', tbl), 'the table lacks ringside''s triggers',
			ringside.shard_fix(tbl));
		return null;
	elsif not ringside.may_probe(tbl, false, case when not searches then request->'except' end) then
		return null;
	end if;
	-- Without a lock, REINDEX CONCURRENTLY could drop an index between the list and its description.
	execute format('lock table only %s in access share mode', tbl);
	for attempt in 0..4 loop
		copies := '{}';
		immediate := false;
		for i in select * from ringside.unique_indexes(tbl, request->'except') loop
			immediate := immediate or i.enforced and not i.can_defer;
			continue when not case
				when searches then i.root = request->>'only' and i.columns::text[] <@
					array(select jsonb_array_elements_text(batch->'columns'))
				when i.can_defer then attempt = 0 and i.enforced and (request->'final' is not null or not coalesce((
					select (m.mode->'deferred')::boolean from jsonb_array_elements(request->'modes') with ordinality m(mode, n)
					where m.mode->'names' is null or m.mode->'names' ?| array[i.name, substr(i.root, strpos(i.root, '.') + 1)]
					order by m.n desc limit 1), i.deferred))
				else attempt > 0 end;
			if ringside.has_snapshot() and i.can_defer then
				raise feature_not_supported using hint = 'Use READ COMMITTED, or make the constraint NOT DEFERRABLE.',
					message = format('a transaction that writes several shards cannot check the deferrable constraint %I '
						|| 'above READ COMMITTED', i.name);
			elsif request->'final' is not null and i.can_defer then
				perform ringside.await_committers(batch->>'root');
			end if;
			for h in select * from ringside.holders(tbl, i.idx, batch, share) loop
				if h.counts and (i.enforced or searches) then
					if (h.n < (found_first->'row')::int) is not false then
						found_first := ringside.describe_index(tbl, i.idx) || jsonb_build_object('row', h.n, 'rank', i.idx::oid::int8,
							'values', h.given, 'held', h.held, 'message', case when failed->>'constraint' = i.name
								then failed->>'message' end);
					end if;
					exit;
				end if;
				copies := copies || h.at;
			end loop;
		end loop;
		if found_first is not null or not (tries and immediate) then
			return found_first;
		elsif not ringside.may_probe(tbl, true, request->'except') then
			return null;
		end if;
		if attempt > 0 and copies = '{}' and ringside.has_snapshot() and ringside.at_rest() then
			-- The other row is younger than the snapshot.
			select * into i from ringside.unique_indexes(tbl, request->'except') x where x.name = failed->>'constraint';
			if i.enforced then
				return ringside.describe_index(tbl, i.idx) || failed || '{"unseen": true}';
			end if;
		end if;
		failed := ringside.try_rows(tbl, batch, copies);
		if failed is null then
			return null;
		end if;
	end loop;
	raise exception 'rows of % keep changing under a probe', tbl using errcode = 'RS003', detail = '';
end $$;

-- probe_partitions(root, batch, request, share) is probe_batch for the rows of a partition that this shard lacks. Each
-- row is tried in the partition that would take it here, if there is one.
create or replace function ringside.probe_partitions(root regclass, batch jsonb, request jsonb, share record)
returns jsonb language plpgsql volatile as $$
declare
	leaf regclass;
	fitting jsonb;
	conflict jsonb;
begin
	for leaf in
		select p.rel from ringside.table_tree(root) p(rel) join pg_class c on c.oid = p.rel and c.relkind = 'r'
	loop
		execute format('select jsonb_agg($1->ringside_n::int order by ringside_n) from (%s) g where %s',
			ringside.batch_sql(root, batch), coalesce(pg_get_partition_constraintdef(leaf), 'true'))
			into fitting using batch->'rows';
		continue when fitting is null;
		conflict := ringside.probe_batch(batch || jsonb_build_object('table', leaf::text, 'rows', fitting),
			request, share);
		exit when conflict is not null;
	end loop;
	return conflict;
end $$;

-- quoted_name(table) is the name by which sidecars know the table of an id.
create or replace function ringside.quoted_name(tbl regclass) returns text
language plpgsql stable as $$
begin
	return (select string_agg(format('"%s"', replace(n, '"', '""')), '.')
		from unnest((pg_identify_object_as_address('pg_class'::regclass, tbl, 0)).object_names) n);
end $$;

-- id_columns(table, among) is those of some columns that a sequence numbers.
create or replace function ringside.id_columns(tbl regclass, among name[]) returns name[]
language plpgsql stable as $$
begin
	return array(select a.attname from pg_attribute a where a.attrelid = tbl and a.attname = any (among)
		and a.atttypid = any ('{int2,int4,int8}'::regtype[]) and a.attgenerated = ''
		and (a.atthasdef or a.attidentity <> '') and ringside.column_sequence(tbl, a.attname) is not null);
end $$;

-- take_rows(request, share) returns the next batches of the rows that this transaction has noted, as they are now.
--
-- A row that the shard does not own is left out, since the guard will refuse it. One that it owns outside the share
-- shows that the sidecar's map is out of date. Before the commit, a shared lock stands for the rows of deferrable
-- constraints (await_committers). A prepared transaction keeps that lock, also when its sidecar is dead.
create or replace function ringside.take_rows(request jsonb, share record) returns jsonb
language plpgsql volatile as $$
declare
	stack text := case when request->'later' is null then 'ringside.unique_rows' else 'ringside.unique_later' end;
	answer jsonb := '{"batches": []}';
	noted record;
	used record;
	root regclass;
	columns name[];
	taken jsonb;
	strays text[];
begin
	for noted in
		select split_part(e.entry, ':', 1)::oid::regclass as tbl, string_agg(e.entry || ' ', '') as entries,
			array_agg(split_part(e.entry, ':', 2)::tid order by e.n) as tids
		from string_to_table(rtrim(ringside.pop_rows(stack)), ' ') with ordinality e(entry, n) group by 1 order by min(e.n)
	loop
		select bool_or(i.can_defer) as can_defer, array_agg(u.col) as columns into used
		from ringside.unique_indexes(noted.tbl, request->'except') i left join unnest(i.columns) u(col) on true where i.enforced;
		continue when used.can_defer is null;
		continue when not ringside.may_probe(noted.tbl, false, request->'except');
		root := ringside.guard_root(noted.tbl);
		if used.can_defer and request->'final' is not null then
			perform pg_advisory_xact_lock_shared(x'52530030'::int, hashtext(root::text));
		elsif used.can_defer and request->'later' is null then
			perform ringside.push_rows('ringside.unique_later', noted.entries);
			answer := answer || '{"later": true}';
		end if;
		columns := array(select a.attname from pg_attribute a
			where a.attrelid = noted.tbl and a.attnum > 0 and not a.attisdropped order by a.attnum);
		execute format('select jsonb_agg(r.texts order by u.n) filter (where r.counts), array_agg(r.key) filter (where not r.counts)
			from (select currtid2($1, v.at) as at, min(v.n) as n from unnest($2) with ordinality v(at, n) group by 1) u
			cross join lateral (select %s as texts, t.%2$I::text as key, ringside.in_share(t.%2$I::text, $3) as counts
				from only %3$s t where t.ctid = u.at offset 0) r',
			ringside.row_texts_sql(columns), ringside.shard_by(noted.tbl), noted.tbl)
			into taken, strays using noted.tbl::text, noted.tids, share;
		if strays is not null then
			if exists (select from unnest(strays) s(key) where coalesce(
				(select k.state from ringside.key_ownership k where k.shard_key = s.key),
				(select o.state from ringside.ownership o where o.vnode = ringside.vnode(s.key))) in ('owned', 'frozen')) then
				raise exception 'the shard has rows that the map places elsewhere' using errcode = 'RS002', detail = '';
			end if;
			answer := answer || '{"strays": true}';
		end if;
		continue when taken is null;
		answer := jsonb_insert(answer, '{batches,-1}', jsonb_build_object('table', noted.tbl::text, 'root', root::text,
			'columns', columns, 'rows', taken, 'ids', jsonb_build_object('oid', root::oid::int8,
			'table', ringside.quoted_name(root), 'highest', (
				select jsonb_object_agg(c.name, (select max((r->>(array_position(columns, c.name) - 1))::int8)
					from jsonb_array_elements(taken) r))
				from unnest(ringside.id_columns(root, used.columns)) c(name)))),
			true);
	end loop;
	if request->'later' is null then
		perform set_config('ringside.unique', 'over', true);
	end if;
	return answer || jsonb_build_object('more', current_setting(stack, true) <> '');
end $$;

-- locate_rows(request, share) lists the rows that proposed rows conflict with in the arbiter indexes, and with "pairs"
-- the earlier proposed rows that each conflicts with.
create or replace function ringside.locate_rows(request jsonb, share record) returns jsonb
language plpgsql volatile set search_path = pg_catalog, pg_temp as $$
declare
	batch jsonb := request->'batches'->0;
	tbl regclass := ringside.find_relation(batch->>'table');
	given text := ringside.batch_sql(tbl, batch);
	hits jsonb := '[]';
	pairs jsonb := '[]';
	more jsonb;
	query text;
	i record;
begin
	if tbl is null then
		return '{}';
	elsif not ringside.may_probe(tbl, false, request->'except') then
		return '{}';
	end if;
	execute format('lock table only %s in access share mode', tbl); -- see probe_batch
	for i in select * from ringside.unique_indexes(tbl, request->'except') x
		where (x.enforced or not x.crosses) and not x.can_defer and coalesce(request->'arbiters' ? x.name, true)
	loop
		hits := hits || coalesce((select jsonb_agg(jsonb_build_object('row', h.n, 'key', h.key, 'counts', h.counts))
			from ringside.holders(tbl, i.idx, batch, share) h), '[]');
		continue when request->'pairs' is null;
		query := ringside.conflicts_sql(i.idx, 'table given', 'given', 'ringside_n as n');
		perform ringside.as_owners(tbl);
		execute format('with given as materialized (%s) select jsonb_agg(array[h.n, c.ringside_n]) from %s
			where h.n < c.ringside_n', given, query) into more using batch->'rows';
		perform set_config('search_path', 'pg_catalog, pg_temp', true);
		pairs := pairs || coalesce(more, '[]');
	end loop;
	return jsonb_build_object('hits', hits, 'pairs', pairs);
end $$;

-- list_indexes(request) lists the indexes that cross shards, of all tables and partitions that hold rows. With "recent"
-- it lists only those that this transaction has made. With "unprobed" it lists only those that have a unique_obstacle.
-- With "install" it gives their tables the trigger.
create or replace function ringside.list_indexes(request jsonb) returns jsonb
language plpgsql volatile as $$
declare
	listed jsonb := '[]';
	i record;
begin
	for i in
		select c.oid::regclass as tbl, c.relkind, pg_has_role(c.relowner, 'usage') as owns, u.*, o.what, o.cure
		from pg_class c cross join lateral ringside.unique_indexes(c.oid, request->'except') u
		cross join lateral ringside.unique_obstacle(c.oid, not u.can_defer) o
		where c.oid = any (array(select x.indrelid from pg_index x join pg_trigger g on g.tgrelid = x.indrelid
				where g.tgname = 'ringside_guard' and (x.indisunique or x.indisexclusion)
					and (request->'recent' is null or ringside.is_own(x.xmin))
					and (request->'unprobed' is null or (ringside.unique_obstacle(x.indrelid, true)).what is not null)))
			and c.relpersistence <> 't' and u.crosses and (request->'unprobed' is null or o.what is not null)
			and (request->'recent' is null or (select ringside.is_own(x.xmin) from pg_index x where x.indexrelid = u.idx))
		order by u.idx
	loop
		if request ? 'install' and i.enforced and i.owns and ringside.lacks_unique_trigger(i.tbl, null) then
			perform ringside.put_unique_trigger(ringside.guard_root(i.tbl));
		end if;
		continue when i.relkind <> 'r';
		listed := listed || jsonb_build_object('oid', i.idx::oid::int8, 'name', i.idx::text, 'index', i.root,
			'table', i.tbl::text, 'root', ringside.root_name(i.tbl), 'enforced', i.enforced,
			'inherited', coalesce(pg_partition_root(i.idx) <> i.idx, false),
			'obstacle', i.what, 'cure', i.cure);
	end loop;
	return jsonb_build_object('indexes', listed);
end $$;

-- is_own(xmin) says that a row which the caller sees was written by its own transaction or a subtransaction.
create or replace function ringside.is_own(by_xid xid) returns boolean
language plpgsql volatile as $$
declare
	own xid8 := pg_current_xact_id_if_assigned();
	ahead bigint := (by_xid::text::bigint - own::xid::text::bigint + 4294967296) % 4294967296;
begin
	return case when ahead < 1000000000 and age(by_xid) <= 0 and age(by_xid) > -1000000000
		then pg_xact_status((own::text::bigint + ahead)::text::xid8) = 'in progress' else false end;
exception when invalid_parameter_value then
	return false; -- a frozen row, whose id lies in the future by now
end $$;

-- scan_rows(request, share) returns as a batch what the rows of the share in some blocks of a table have in an index.
create or replace function ringside.scan_rows(request jsonb, share record) returns jsonb
language plpgsql volatile as $$
declare
	scanned regclass := ringside.find_relation(request->>'name');
	tbl regclass := (select x.indrelid from pg_index x where x.indexrelid = scanned);
	columns name[] := (select i.columns from ringside.unique_indexes(tbl, null) i where i.idx = scanned);
	first_block bigint := coalesce((request->'block')::bigint, 0);
	blocks bigint := pg_relation_size(tbl) / current_setting('block_size')::int;
	taken jsonb;
begin
	if columns is null or blocks = 0 then
		return '{}';
	elsif not ringside.may_probe(tbl, false, null) then
		return '{}';
	elsif ringside.has_snapshot() then
		raise feature_not_supported using hint = 'Run the migration at READ COMMITTED.', message = format(
			'the rows of %s cannot be compared across shards above READ COMMITTED', tbl);
	end if;
	execute format('select jsonb_agg(%s) from only %s t where t.ctid >= $1 and t.ctid < $2 and ringside.in_share(t.%I::text, $3)',
		ringside.row_texts_sql(columns), tbl, ringside.shard_by(tbl))
		into taken using format('(%s,0)', first_block)::tid, format('(%s,0)', first_block + 32)::tid, share;
	return jsonb_build_object('next', case when first_block + 32 < blocks then first_block + 32 end,
		'batches', case when taken is not null then jsonb_build_array(jsonb_build_object('table', tbl::text,
			'root', ringside.guard_root(tbl)::text, 'columns', columns, 'rows', taken)) end);
end $$;
