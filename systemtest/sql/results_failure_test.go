package sql

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
	"ringside/sidecar/config"
)

// resultsCluster has the rows of labelCount, which gives 3.
func resultsCluster(t testing.TB, p plan) *cluster {
	t.Helper()
	c := start(t, p)
	connect(t, c.endpoint()).exec(`insert into notes values (1, 'one'), (2, 'two');
insert into labels values (1, 'red'), (1, 'blue'), (2, 'red')`)
	return c
}

// onCaches sends a command to each cache server, and returns the replies.
func (c *cluster) onCaches(command ...any) (replies []string) {
	c.Helper()
	for _, server := range c.caches {
		replies = append(replies, rig.DialRedis(c, server.Addr(), 0).Try(command...))
	}
	return replies
}

func (c *cluster) eachCache(do func(*realredis.Server) error) {
	c.Helper()
	for _, server := range c.caches {
		rig.Must(c, do(server))
	}
}

// A session that passes no sidecar ends results through the WAL, also of a table that could not be published.
func TestDirectWritersEndResults(t *testing.T) {
	t.Parallel()
	p := resultsPlan(1, 1)
	p.config = "verify_rate: 0"
	c := resultsCluster(t, p)
	r, direct := newResultReader(t, c.First(), "app"), connect(t, c.direct(0, "ringside"))
	for _, step := range []struct{ before, write, after string }{
		{"3", "insert into labels values (2, 'blue')", "4"},
		{"4", "update labels set note = null where label = 'blue'", "2"},
		{"2", "set session_replication_role = replica; insert into labels values (1, 'a'); reset session_replication_role", "3"},
		{"3", "truncate labels", "0"},
		{"0", "alter table labels disable trigger user; insert into labels values (1, 'b')", "1"},
	} {
		r.hit(step.before, labelCount)
		direct.exec(step.write)
		r.await(step.after, labelCount)
	}
	r.hit("1", labelCount) // the trigger is repaired
}

// A direct write that the WAL reader has missed ends all results, also in a cluster that has no keyspace to flush.
func TestAGapInTheWALEndsResults(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := resultsPlan(1, 1)
	p.config = "verify_rate: 0"
	c := startServers(t, p, 1)
	c.Plan.Keyspaces = nil
	s := c.Add().MustStart()
	newResultReader(t, s, "app").hit("0", "select count(*) from audit")
	s.MustStop()
	direct := connect(t, c.direct(0, "ringside"))
	direct.await("0", "select count(*) from pg_replication_slots where active")
	direct.exec("insert into audit values ('missed')")
	direct.want("1", "select count(pg_drop_replication_slot(slot_name)) from pg_replication_slots")
	newResultReader(t, s.MustStart(), "app").hit("1", "select count(*) from audit")
}

func TestResultsOutliveNoFailure(t *testing.T) {
	t.Parallel()
	p := resultsPlan(2, 1)
	p.defaultLimits = true
	c := resultsCluster(t, p)
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	count := 3
	write := func() string {
		writer.exec("insert into labels values (1, 'more')")
		count++
		return strconv.Itoa(count)
	}

	t.Log("the tokens are evicted, before and after a write, and the result stays [cacheops]")
	const evictTokens = `for _, key in ipairs(redis.call('KEYS', 'rs:*')) do
	if not string.find(key, 'result:') then redis.call('DEL', key) end end return 0`
	r.hit("3", labelCount)
	c.onCaches("EVAL", evictTokens, 0)
	r.hit("3", labelCount)
	want := write()
	c.onCaches("EVAL", evictTokens, 0)
	r.hit(want, labelCount)

	t.Log("the cache servers hang during a write, and come back with all they had [pgpool]")
	c.eachCache((*realredis.Server).Pause)
	resume := sync.OnceFunc(func() { c.eachCache((*realredis.Server).Resume) })
	defer resume()
	r.want(want, labelCount)
	want = write()
	r.want(want, labelCount)
	resume()
	r.hit(want, labelCount)

	t.Log("they are killed")
	c.eachCache((*realredis.Server).Kill)
	want = write()
	r.want(want, labelCount)
	c.eachCache(func(s *realredis.Server) error { return s.Restart(t.Context()) })
	r.hit(want, labelCount)

	t.Log("the shard crashes, and loses a commit that was read")
	c.admin(0, "alter system set wal_writer_delay = '10s'")
	c.admin(0, "select pg_reload_conf()")
	writer.exec("set synchronous_commit = off")
	r.hit(write(), labelCount)
	rig.Must(t, c.shards[0].Kill())
	rig.Must(t, c.shards[0].Restart(t.Context()))
	want = c.admin(0, labelCount)
	rig.Eventually(t, func() error { _, err := r.try("select count(*) from unlisted"); return err })
	r.hit(want, labelCount)
}

// Results follow rows to a new shard, where the tables have no triggers at first, and tokens to a new cache server.
func TestResultsStayFreshWhileServersJoin(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := resultsPlan(2, 1)
	p.spares = 1
	c := resultsCluster(t, p)
	writer, r := connect(t, c.endpoint()), newResultReader(t, c.Sidecars[1], "app")
	writer.exec("insert into users (id) values (1), (2), (3), (4), (5), (6), (7), (8)")
	const total = "select sum(visits) from users"
	visits := 0
	visit := func() string {
		visits++
		writer.exec("update users set visits = visits + 1 where id = $1", 1+visits%8)
		return strconv.Itoa(visits)
	}
	for _, change := range [][]string{
		{"cache", "add", "c3", rig.Redis(t).Addr(), "--wait"},
		{"shard", "add", "s2", config.DSN(c.shards[1].DSN()).Bare(), "--wait"},
		{"cache", "drain", "c1", "--wait"},
	} {
		r.hit(visit(), total)
		wait, done := c.First().Begin(change...), make(chan rig.Result, 1)
		go func() { done <- wait() }()
		for len(done) == 0 {
			want := visit()
			r.want(want, total)
			r.want(want, total)
		}
		(<-done).Succeeds()
		for range 8 {
			r.hit(visit(), total)
		}
	}
}

// Guards P3 for near results: a hit asks no server, and a write waits until no sidecar can serve the old one.
func TestNearResults(t *testing.T) {
	t.Parallel()
	c := resultsCluster(t, resultsPlan(2, 1))
	c.First().MustRun("table", "cache", "notes", "labels", "--near", "200ms", "--wait")
	s := c.Sidecars[1]
	writer, r := connect(t, c.endpoint()), newResultReader(t, s, "app")
	for _, step := range []struct{ before, write, after string }{
		{"3", "insert into labels values (2, 'blue')", "4"},
		{"4", "begin; delete from notes where id = 1; commit", "2"},
		{"2", "alter table labels rename to former; create table labels (note int)", "0"},
	} {
		rig.Await(t, "a near hit", func() bool {
			before := s.Metric("ringside_sql_result_near_hits_total")
			r.want(step.before, labelCount)
			return s.Metric("ringside_sql_result_near_hits_total") > before
		})
		writer.exec(step.write)
		r.want(step.after, labelCount)
	}
}

// 200 clients on four sidecars ask for one cold, slow query.
func TestAColdQueryRunsOnce(t *testing.T) {
	t.Parallel()
	rig.Alone(t) // a sidecar bypasses the cache once a cache server or a poll of the shard is half a second late
	p := resultsPlan(4, 1)
	p.settings = map[string]string{"shared_preload_libraries": "pg_stat_statements"}
	c := resultsCluster(t, p)
	c.admin(0, "create extension pg_stat_statements")
	var clients []*client
	for _, s := range c.Sidecars {
		newResultReader(t, s, "app").hit("3", labelCount)
		for range 50 {
			clients = append(clients, connect(t, dsn(s.Postgres, "app", "app")))
		}
	}
	blocker := connect(t, c.direct(0, "app")) // makes the query slow, on any machine
	blocker.exec("begin; lock labels")
	var all sync.WaitGroup
	for _, each := range clients {
		all.Go(func() {
			if rows, err := each.try("select max(label) from labels"); rows != "red" {
				t.Errorf("got %q and %v", rows, err)
			}
		})
	}
	// The lock outlasts a lease, which its holder has to renew.
	connect(t, c.direct(0, "ringside")).await("t",
		"select exists (select from pg_locks where not granted and clock_timestamp() - waitstart > '4s')")
	blocker.exec("rollback")
	all.Wait()
	calls := c.admin(0, "select sum(calls) from pg_stat_statements where query like 'select max(label)%'")
	if n, _ := strconv.Atoi(calls); n < 1 || n > 2 {
		t.Errorf("the query ran %s times", calls)
	}
}

func TestResultsGetOutOfTheWay(t *testing.T) {
	t.Parallel()
	p := resultsPlan(1, 1)
	p.config = "invalidation: off\nverify_rate: 100"
	c := resultsCluster(t, p)
	s := c.First()
	r := newResultReader(t, s, "app")
	r.hit("3", labelCount)

	t.Log("a shape that never hits backs off")
	const byNumber, reads = "select count(*) from labels where note = $1", 2000
	began, before := time.Now(), s.Metric("ringside_sql_result_misses_total")
	for i := range reads {
		r.want("0", byNumber, 10+i)
	}
	lookups := s.Metric("ringside_sql_result_misses_total") - before
	if allowed := 256 + reads/16 + 20*time.Since(began).Seconds(); lookups > allowed {
		t.Errorf("%v of %d reads made a lookup, want at most %.0f", lookups, reads, allowed)
	}
	r.hit("2", byNumber, 1)

	t.Log("a sample finds a write that nothing has reported")
	r.hit("3", labelCount)
	c.admin(0, "delete from labels where note = 2")
	rig.Await(t, "a stale sample", func() bool {
		for range 200 {
			r.exec(labelCount)
		}
		if s.Metric("ringside_sql_results_stale_total") > 0 {
			return true
		}
		c.admin(0, "insert into labels values (2, 'red')")
		return false
	})
}

// Results are stored on a server that evicts freely, however full it is.
func TestResultsAreStoredOnAFullServer(t *testing.T) {
	t.Parallel()
	c := startServers(t, resultsPlan(1, 1), 1)
	c.onCaches("CONFIG", "SET", "maxmemory", 4<<20, "maxmemory-policy", "allkeys-lru")
	const fill = `local value = redis.call('SETRANGE', 'plain', 999, 'x') and redis.call('DUMP', 'plain')
		for i = 1, 5000 do redis.call('RESTORE', 'plain:' .. i, 0, value, 'IDLETIME', 3600) end
		return 0`
	c.onCaches("EVAL", fill, 0)
	r := newResultReader(t, c.Add().MustStart(), "app")
	r.hit("0", labelCount)
	r.exec("insert into notes (id) values (1)")
	r.exec("insert into labels values (1, 'red')")
	r.hit("1", labelCount)
}

// Results never fill a cache server that would then refuse plain keys.
func TestResultsLeaveRoomForPlainKeys(t *testing.T) {
	t.Parallel()
	p := resultsPlan(1, 1)
	p.endpoint = append(p.endpoint, "result_rate: 64MiB")
	c := startServers(t, p, 1)
	c.onCaches("CONFIG", "SET", "maxmemory", 8<<20, "maxmemory-policy", "noeviction")
	s := c.Add().MustStart()
	r := newResultReader(t, s, "app")
	r.hit("0", labelCount)
	for i := range 400 { // 20 MB, each of a new shape
		r.exec(fmt.Sprintf("select repeat('x', 50000) as c%d, count(*) from notes", i))
	}
	for i := range 20 {
		s.Want("OK", "SET", fmt.Sprint("plain:", i), strings.Repeat("x", 20_000))
	}
}
