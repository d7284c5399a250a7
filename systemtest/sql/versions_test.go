package sql

import (
	"fmt"
	"testing"
)

// Guards P10 for the constraints and pipelines of PostgreSQL 18. Older servers get the nearest that they have.
func TestWhatPostgreSQL18Changes(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, defaultLimits: true, config: "verify_rate: 0"})
	notNull, period := "check (tenant is not null) not valid", "during"
	if c.since(18) {
		notNull, period = "not null tenant not valid", "during without overlaps"
	}

	t.Run("a Query behind the sidecar's own statements keeps its session", func(t *testing.T) {
		app, shard := connect(t, c.endpoint()), connect(t, c.direct(1, "postgres"))
		read := fmt.Sprintf("select count(*) + 1 from users where id = %d", c.keysOn(1, 1, 1)[0])
		const sessions = "select distinct pid from pg_locks join pg_stat_activity using (pid) " +
			"where locktype = 'advisory' and usename = 'app' order by 1"
		app.exec(read)
		first := shard.exec(sessions)
		if first == "" {
			t.Fatal("the session has not stayed")
		}
		for range 3 {
			app.exec(read)
		}
		shard.want(first, sessions)
	})

	t.Run("a shard key that is not validated", func(t *testing.T) {
		app := connect(t, c.endpoint())
		app.exec("create table parcels (id int primary key, tenant int)")
		app.exec("insert into parcels values (1, null)")
		app.exec("alter table parcels add constraint has_tenant " + notNull)
		s := c.For(t).First()
		s.Run("table", "shard", "parcels", "--by", "tenant", "--wait").Fails("may be null")

		app.exec("update parcels set tenant = 1")
		app.exec("alter table parcels alter tenant set not null")
		s.MustRun("table", "shard", "parcels", "--by", "tenant", "--wait")
		app.want("1|1", "table parcels")
	})

	t.Run("a reference table with ranges in its key", func(t *testing.T) {
		app := connect(t, c.endpoint())
		app.exec("create table rates (ages int4range, during daterange, price int, primary key (ages, " + period + "))")
		c.For(t).First().MustRun("table", "reference", "rates", "--wait")
		app.exec(`insert into rates values ('[0,18)', '[2020-01-01,2021-01-01)', 1), ('[0,99)', '[2020-01-01,2021-01-01)', 2),
			('[0,99)', '[2021-01-01,2022-01-01)', 3)`)
		app.exec("update rates set price = 10 where price = 1")
		app.exec("delete from rates where price = 2")
		for shard := range c.shards {
			connect(t, c.direct(shard, "app")).want("3\n10", "select price from rates order by 1")
		}
	})
}
