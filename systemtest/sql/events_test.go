package sql

import (
	"fmt"
	"testing"

	"ringside/internal/rig"
)

const eventsTable = `create table events (
	tenant int, id bigint, kind text, amount numeric(8,2), at timestamptz, primary key (tenant, id))`

// insertEvents adds the events of the tenants that meet a condition. Tenants 2k-1 and 2k have 600+k and 600-k.
const insertEvents = `insert into public.events
select tenant, id, (array['view', 'click', 'order', 'refund'])[1 + id * id %% 7 %% 4], id * 7919 %% 100003 / 100.0,
	timestamptz '2025-01-01 00:00+00' + id * 104729 %% 200000 * interval '1 min'
from (select tenant from generate_series(1, 500) tenant where %s offset 0) tenants,
	generate_series(tenant * 1000::int8 + 1, tenant * 1000 + 600 + (tenant + 1) / 2 * (tenant %% 2 * 2 - 1)) id`

func TestReportsOnManyEventsEqualTheSingleServers(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 3, config: "invalidation: off", schema: eventsTable, sharded: map[string]string{"events": "tenant"},
	})
	rig.Soak(t)
	single := createSingleServer(c, "reports")
	single.exec(eventsTable + ";" + fmt.Sprintf(insertEvents, "true"))
	for shard := range c.shards {
		admin := connect(t, c.direct(shard, "ringside"))
		admin.exec("set session_replication_role = replica") // without triggers the load takes a fraction of the time
		admin.exec(fmt.Sprintf(insertEvents, ownedHere("tenant")))
		admin.want("t", "select count(*) between 50000 and 150000 from public.events")
	}
	app := connect(t, c.endpoint())
	app.want("300000|500", "select count(*), count(distinct tenant) from events")
	for _, sql := range []string{
		"select kind, count(*) from events group by kind order by kind",
		"select count(*) from events where at >= '2025-03-01' and kind = 'order'",
		"select avg(amount) from events",
		"select tenant, count(*), sum(amount) from events group by tenant order by sum(amount) desc, tenant limit 10",
		"select * from events order by amount desc, id limit 10",
	} {
		app.want(single.exec(sql), sql)
	}
	const page = "select * from events order by at desc, id limit $1 offset $2"
	for n := range 3 {
		app.want(single.exec(page, 50, 50*n), page, 50, 50*n)
	}
}
