package sql

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// holdReadingsSQL makes each description of the system catalogs run until the session has released its lock. It waits
// for no lock itself, so to the sidecar the catalogs are just large.
const holdReadingsSQL = `
select pg_advisory_lock(1);
create function ringside.hold() returns boolean language plpgsql as $$ begin
	while not pg_try_advisory_xact_lock_shared(1) loop perform pg_sleep(0.02); end loop;
	return true;
end $$;
alter view ringside.sharded_table rename to sharded_table_itself;
create view ringside.sharded_table as select * from ringside.sharded_table_itself where (select ringside.hold());
grant select on ringside.sharded_table to public`

// Guards P6 and P12: a reading that takes longer than a write has goes on, holds up no read, and shows in the status.
func TestAReadingOutlastsTheWritesThatWaitForIt(t *testing.T) {
	t.Parallel()
	p := stampedPlan()
	p.spares = 1
	c := start(t, p)
	s, ids := c.First(), c.keysOn(0, 1, 2)
	key, uncached := fmt.Sprint("person:", ids[0]), fmt.Sprint("person:", ids[1])
	s.Want("1", "HSET", key, "name", "ann")

	const migration = "alter table people add age int"
	held := connect(t, c.direct(0, "postgres"))
	held.exec(holdReadingsSQL)
	c.admin(0, migration)
	c.admin(1, migration)
	replies := make(chan string, 50) // more writers than the sidecar has sessions
	for _, id := range c.keysOn(0, 1000, cap(replies)) {
		client := rig.DialRedis(t, s.Redis, 0)
		go func() { replies <- client.Try("HSET", fmt.Sprint("person:", id), "age", "1") }()
	}
	s.Want("0", "EXISTS", uncached)
	for range cap(replies) {
		if reply := <-replies; !strings.Contains(reply, "TRYAGAIN") || !strings.Contains(reply, "system catalogs") {
			t.Fatalf("a write during the reading gets %q", reply)
		}
	}
	c.awaitStatusLine("the reading of the system catalogs of shard s1 is slow", true)
	c.awaitStatusLine("row commands on the Redis port", true)

	held.exec("select pg_advisory_unlock(1)")
	c.awaitStatusLine("system catalogs", false)
	s.Want("0", "HSET", key, "age", "7")
	one := connect(t, c.direct(2, "app"))
	one.exec(fmt.Sprintf("%s; insert into people (id, name, age) values (%d, 'ann', 7)", migration, ids[0]))
	const rows = "select id, name, age from people"
	newResultReader(t, s, "app").hit(one.exec(rows), rows)
}
