package pollsql

import "ringside/internal/pgcatalog"

// The scalar expressions of type text. Their parameters are texts too: the slot, the shard, and the arguments of
// ringside.claim_watch. The measured ones tell how many bytes the slot retains, which not every server allows.
const (
	Sight         = sightBefore + `0` + sightAfter
	MeasuredSight = sightBefore + `pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_lsn(), s.restart_lsn)::int8` +
		sightAfter

	StoredSight         = `ringside.sight($1::text, $2::text, $3::text, $4::text, $5::text, $6::text, false)`
	StoredMeasuredSight = `ringside.sight($1::text, $2::text, $3::text, $4::text, $5::text, $6::text, true)`
)

// CreateSight defines the function of the stored expressions.
const CreateSight = `create or replace function ringside.sight(text, text, text, text, text, text, boolean) returns text
language plpgsql set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan as $$
begin
	if $7 then
		return ` + MeasuredSight + `;
	end if;
	return ` + Sight + `;
end $$;
grant execute on function ringside.sight(text, text, text, text, text, text, boolean) to public;
`

const sightBefore = `(select pg_catalog.row_to_json(x)::text from (
select v.shard, pg_catalog.current_database() as database,
	c.slot as past, c.system_id as system, c.timeline, c.follower, c.keyspaces,
	c.flush_due as due, c.flush_why as why, c.flush_seq as seq,
	case when c.flush_due = '{}' then extract(epoch from pg_catalog.clock_timestamp() - c.beat)::float8 end as age,
	pg_catalog.to_json(s) as slot, `

const sightAfter = ` as retained,
	` + pgcatalog.PublishedSQL + ` as published,
	pg_catalog.current_setting('wal_level') as level, pg_catalog.current_setting('max_slot_wal_keep_size') as keep,
	(select w.report from ringside.watcher w) as report, pg_catalog.to_regproc('ringside.sight') is not null as stored,
	case when $3::text <> '' and v.shard = $2::text
		then ringside.claim_watch($3::text, $4::text, $5::text::boolean, $6::text::interval) end as won
from ringside.view v, ringside.cdc c left join pg_catalog.pg_replication_slots s on s.slot_name = $1::text) x)`
