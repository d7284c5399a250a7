-- How the summary of ringside.owner (summary.sql) is made.

-- owner_digest is the SHA-256 of owner_summary.plain, and counts when that does. A column or a trigger there would need
-- a lock that open transactions hold up. The summary is made void, so that the next one brings its digest.
do $$
begin
	if to_regclass('ringside.owner_digest') is null then
		create table ringside.owner_digest (one boolean primary key default true check (one), digest bytea not null);
		insert into ringside.owner_changed default values;
	end if;
end $$;

-- owner_moving has a bit for each vnode of a part, and counts when the summary does. Without it, each statement on
-- several shards and each probe of a unique value would look these vnodes up one by one.
create table if not exists ringside.owner_moving (move_id bigint primary key, vnodes bit(65536) not null);

-- summarize() makes the summary anew, unless it counts or another session is at it. The lock comes before the snapshot,
-- so that no older summary replaces a newer one. It is one statement, so that it strikes out exactly those changes
-- which it has seen.
create or replace function ringside.summarize() returns void
language plpgsql volatile as $$
begin
	perform from ringside.owner_summary where exists (select from ringside.owner_changed) for update skip locked;
	if not found then
		return;
	end if;
	delete from ringside.owner_moving;
	with seen as (delete from ringside.owner_changed),
	word as (
		select o.move_id, o.vnode / 64 as n, pg_catalog.bit_or(1::bigint << (63 - o.vnode % 64)) as bits
		from ringside.owner o where o.move_id is not null or (o.state = 'owned' and not o.overrides) group by 1, 2
	), moving as (
		insert into ringside.owner_moving (move_id, vnodes)
		select move_id, pg_catalog.string_agg(coalesce(word.bits, 0)::bit(64)::text, '' order by n)::bit(65536)
		from (select distinct move_id from word where move_id is not null) parts
		cross join pg_catalog.generate_series(0, 1023) n left join word using (move_id, n) group by move_id
	), made as (
		update ringside.owner_summary set plain = (
			select pg_catalog.string_agg(coalesce(word.bits, 0)::bit(64)::text, '' order by n)::bit(65536)
			from pg_catalog.generate_series(0, 1023) n left join (select * from word where move_id is null) word using (n))
		returning plain
	)
	insert into ringside.owner_digest (digest) select pg_catalog.sha256(pg_catalog.bit_send(made.plain)) from made
	on conflict (one) do update set digest = excluded.digest;
end $$;
