package sql

import (
	"fmt"
	"testing"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// These parts of TestCachedResults guard the invariants of package results that its other parts do not reach.

// misses runs a statement once, and fails unless a shard gives these rows.
func (r resultReader) misses(rows, sql string) {
	r.t.Helper()
	before := resultHits(r.sidecar)
	r.want(rows, sql)
	if resultHits(r.sidecar) != before {
		r.t.Errorf("from the cache: %s", sql)
	}
}

func resultKeys(t *testing.T, c *cluster) {
	s := c.Sidecars[1]
	r := newResultReader(t, s, "app")

	t.Log("the text, also of a prepared statement")
	r.hit("1", "select min(id) from notes")
	r.hit("2", "select max(id) from notes")
	r.hit("1", "select min(id) from notes where id > $1", 0)
	r.hit("2", "select max(id) from notes where id > $1", 0)

	t.Log("a setting of the transaction")
	const raw = "select raw from assorted"
	r.hit(`\x00ff`, raw)
	r.exec("begin")
	r.exec("set local bytea_output = escape")
	r.want(`\000\377`, raw)
	r.exec("commit")
	r.hit(`\x00ff`, raw)

	t.Log("an extension's setting")
	other := newResultReader(t, s, "app")
	other.exec("set plpgsql.print_strict_params = on")
	r.hit("3", labelCount)
	other.misses("3", labelCount)

	t.Log("the last flush")
	r.hit("3", labelCount)
	c.admin(0, "delete from labels where note = 2") // nothing reports this write
	s.MustRun("flush", "labels")
	r.hit("2", labelCount)
}

// An execution that began before a write may store its result after it, and that is no hit. [cacheops]
func resultStoredLate(t *testing.T, c *cluster) {
	r, late := newResultReader(t, c.First(), "app"), connect(t, c.endpoint())
	r.exec("update assorted set said = (select string_agg(md5(i::text), '') from generate_series(1, 1000) i)")
	r.hit("3", labelCount)

	// A statement takes the lock of a TOAST index only when it reads a long value, and so after its snapshot.
	blocker := connect(t, c.direct(0, "ringside"))
	blocker.exec("begin; reindex table " + blocker.exec("select reltoastrelid::regclass from pg_class where relname = 'assorted'"))
	const sql = "select count(*) from labels where (select md5(said) from assorted) <> ''"
	answered := make(chan string, 1)
	go func() {
		rows, err := late.try(sql)
		answered <- fmt.Sprint(rows, err)
	}()
	blocker.await("t", "select exists (select from pg_locks where not granted and locktype = 'relation')")
	r.exec("delete from labels where note = 2")
	blocker.exec("rollback")
	rig.Must(t, differ("the late answer", <-answered, "3<nil>"))
	r.hit("2", sql)
}

// A result that is read while a write of its table commits may lack that write, and must not be stored.
func resultDuringACommit(t *testing.T, c *cluster) {
	r, writer := newResultReader(t, c.Sidecars[1], "app"), dial(t, c.endpoint())
	r.hit("3", labelCount)

	// COMMIT runs the query of a held cursor, and so waits for this lock after the tokens are poisoned.
	blocker := connect(t, c.direct(0, "ringside"))
	blocker.exec("select pg_advisory_lock(78)")
	writer.query("begin; insert into labels values (2, 'a'); declare c cursor with hold for " + blockedSQL)
	writer.send(msgQuery("commit"))
	blocker.await("t", "select exists (select from pg_locks where not granted and locktype = 'advisory' and objid = 78)")
	rig.Must(t, differ("during the commit", r.neverHit(labelCount), "3"))
	blocker.exec("select pg_advisory_unlock(78)")
	rig.Must(t, differ("the commit", writer.until("Ready"), "Complete(COMMIT) Ready(I)"))
	r.hit("4", labelCount)
}

func resultWithoutCacheServers(t *testing.T, c *cluster) {
	r := newResultReader(t, c.Sidecars[1], "app")
	r.hit("3", labelCount)
	c.eachCache((*realredis.Server).Pause)
	rig.Must(t, differ("while the cache servers hang", r.neverHit(labelCount), "3"))
	c.eachCache((*realredis.Server).Resume)
	r.hit("3", labelCount)
}
