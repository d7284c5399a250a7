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
	with seen as (delete from ringside.owner_changed),
	word as (
		select o.vnode / 64 as n, pg_catalog.bit_or(1::bigint << (63 - o.vnode % 64)) as bits
		from ringside.owner o where o.state = 'owned' and o.move_id is null and not o.overrides group by 1
	), made as (
		update ringside.owner_summary set plain = (
			select pg_catalog.string_agg(coalesce(word.bits, 0)::bit(64)::text, '' order by n)::bit(65536)
			from pg_catalog.generate_series(0, 1023) n left join word using (n))
		returning plain
	)
	insert into ringside.owner_digest (digest) select pg_catalog.sha256(pg_catalog.bit_send(made.plain)) from made
	on conflict (one) do update set digest = excluded.digest;
end $$;
