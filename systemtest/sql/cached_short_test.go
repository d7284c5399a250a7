package sql

import (
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P3, and the conditions under which a cached row may answer. It is the short form of TestCachedReads and
// TestSQLCommitsWaitForTheNearLease.
func TestWhenACachedRowAnswers(t *testing.T) {
	t.Parallel()
	const lease = 250 * time.Millisecond
	c := start(t, plan{
		config: "invalidation: off\nverify_rate: 0",
		schema: `create table days (id int primary key, n int, day date); insert into days values (1, 0, '2024-02-29');
create table hot (id int primary key, n int); insert into hot values (1, 0); create view harmless as select 0 as n`,
		keyspaces: []string{
			cachedKeyspace("days", "{id:int}", "sharded: false"),
			cachedKeyspace("hot", "{id:int}", "sharded: false, value: n, near: "+lease.String()),
		},
	})
	connect(t, c.direct(0, "ringside")).await("5", // a write without its trigger would flush the keyspace
		"select count(distinct tgrelid) from pg_trigger where tgname like 'ringside_report_%'")
	read := msgQuery("select n, day from days where id = 1")
	run := func(name string, check func(t *testing.T, c *cluster, w twins)) {
		t.Run(name, func(t *testing.T) {
			h := c.handle(t)
			w := newTwins(h, h.First(), 0, "app")
			w.cached(read)
			check(t, h, w)
		})
	}

	run("not after a write of its pipeline", func(_ *testing.T, _ *cluster, w twins) {
		pipeline := append(msgsOnce("update days set n = 78", read.String), msgSync)
		if answer := w.endpoint.raw(pipeline...); !strings.Contains(answer, "78") {
			w.t.Errorf("the pipeline has missed its own write: %s", answer)
		}
	})
	run("not in a transaction", func(_ *testing.T, _ *cluster, w twins) {
		w.uncached(append(msgsOnce("set local search_path = elsewhere", read.String), msgSync)...)
		w.same(msgQuery("begin"))
		w.uncached(read)
	})
	run("not beside a temporary table", func(_ *testing.T, _ *cluster, w twins) {
		w.same(msgQuery("create temp table scratch (n int)"))
		w.uncached(read)
	})
	run("not for another role", func(_ *testing.T, c *cluster, w twins) {
		other := newTwins(c, c.First(), 0, "other")
		w.cached(read)
		other.uncached(read)
	})
	run("not under other settings", func(_ *testing.T, c *cluster, w twins) {
		german := newTwins(c, c.First(), 0, "app", "set datestyle = German")
		w.cached(read)
		german.uncached(read)
	})
	run("not after a commit", func(t *testing.T, c *cluster, w twins) {
		writer := connect(t, c.endpoint())
		for _, sql := range []string{"update days set n = 1 where id = 1", "begin; update days set n = n + 1; commit"} {
			writer.exec(sql)
			w.cached(read)
		}
	})
	run("not after a write that looks like a read", func(t *testing.T, c *cluster, w twins) {
		writer := connect(t, c.endpoint())
		writer.exec("table harmless")
		connect(t, c.direct(0, "app")).exec(`
create function bump() returns int language sql as 'update days set n = n + 1 returning n';
create or replace view harmless as select bump() as n`)
		writer.exec("table harmless")
		w.cached(read)
	})
	run("CommandComplete waits for the near copies", func(t *testing.T, c *cluster, w twins) {
		s := c.First()
		rig.Await(t, "a near hit", func() bool {
			s.Want("0", "GET", "hot:1")
			return nearHits(s) > 0
		})
		began := time.Now()
		w.endpoint.send(msgQuery("update hot set n = 1"))
		w.endpoint.until("Complete")
		if took := time.Since(began); took < lease {
			t.Errorf("the write is acknowledged after %v, within the lease of %v", took, lease)
		}
		s.Want("1", "GET", "hot:1")
	})
}
