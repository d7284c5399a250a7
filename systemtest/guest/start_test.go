package guest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P11: a new pod starts whatever its servers do, and the same process serves the rest after the cure.
func TestANewPodStartsDuringAFault(t *testing.T) {
	t.Parallel()
	for _, sql := range rig.Size([]bool{true}, []bool{true, false}) {
		c := startPodCluster(t, true)
		for _, f := range startFaults {
			ready, cured := c.meet(f, sql)
			t.Logf("%s, SQL port %v: ready after %v, complete %v after the cure", f.name, sql, ready, cured)
		}
	}
}

func TestANewPodWithoutACatalogStartsDuringAFault(t *testing.T) {
	t.Parallel()
	c := startPodCluster(t, false)
	for _, f := range rig.Size(cacheFaults[:1], cacheFaults) {
		ready, cured := c.meet(f, false)
		t.Logf("%s: ready after %v, complete %v after the cure", f.name, ready, cured)
	}
	for _, s := range c.running {
		s.MustStop()
	}
	f := cacheFaults[0]
	cure := f.begin(c)
	alone := c.launchAlone(f, false)
	cure(nil)
	t.Logf("alone: complete %v after the cure", c.finish(alone))
}

// Guards the bounds of P11 at the start. Each case runs once, whatever b.N is.
func BenchmarkStartDuringAFault(b *testing.B) {
	const bound = 5 * time.Second
	for _, kind := range []struct {
		name         string
		catalog, sql bool
		faults       []startFault
	}{{"sql", true, true, startFaults}, {"rows", true, false, startFaults}, {"no-catalog", false, false, cacheFaults}} {
		b.Run(kind.name, func(b *testing.B) {
			c := startPodCluster(b, kind.catalog)
			for _, f := range kind.faults {
				ready, cured := c.meet(f, kind.sql)
				b.ReportMetric(ready.Seconds(), f.name+"-s-to-ready")
				b.ReportMetric(cured.Seconds(), f.name+"-s-after-cure")
				if max(ready, cured) > bound {
					b.Errorf("%s: ready after %v, complete %v after the cure, want both within %v", f.name, ready, cured, bound)
				}
			}
		})
	}
}

// Guards P9 for a copy whose database is down at its sidecar's start, and whose file has the original's seeds.
func TestACopyIsRefusedAfterAnOutage(t *testing.T) {
	t.Parallel()
	p := startProduction(t, rig.Postgres(t), 1)
	dump, topology := p.dump()[0], p.First().Page("/topology")
	const stateSQL = `select concat((select (epoch, phase) from ringside.view), (select epoch from ringside.catalog),
		(select string_agg(name, '' order by id) from users), (select i from ringside.incarnation i))`
	untouched := textAt(t, dump, stateSQL)
	relay, dsn := rig.RelayDSN(t, dump, nil)
	relay.Refuse()
	launch := func(s *site) *rig.Sidecar {
		s.First().Join = []string{p.First().Gossip}
		rig.Must(t, s.First().Launch())
		return s.First()
	}

	ownCaches, sameCaches := launch(newSite(t, newCaches(t), dsn)), launch(newSite(t, p.Plan.Caches, dsn))
	for s, cause := range map[*rig.Sidecar]string{ownCaches: "shows a running cluster", sameCaches: "may be a copy"} {
		rig.Await(t, "it says: "+cause, func() bool {
			page, err := s.TryPage("/readyz")
			return err != nil && strings.Contains(page, cause)
		})
	}
	rig.Await(t, "the original has no further member", func() bool { return len(liveMembers(t, p.First())) == 1 })

	// A copy of the machine has the original's data_dir, so it starts. Its database is not used even for a moment.
	machine := newSite(t, p.Plan.Caches, dsn)
	rig.Must(t, os.CopyFS(filepath.Join(machine.Dir, "a1"), os.DirFS(filepath.Join(p.Dir, "a1"))))
	saved := machine.First().MustStart()

	relay.Heal()
	rig.Await(t, "the copy's sidecars end", func() bool {
		if reply := saved.Try("SET", "user:1", "staging"); reply == "OK" {
			t.Fatal("a row was written to the copy")
		}
		return !ownCaches.Running() && !sameCaches.Running() && !saved.Running()
	})
	for _, s := range []*rig.Sidecar{ownCaches, sameCaches, saved} {
		if s.Err() == nil || !rig.ContainsAll(s.Output(), "a copy of cluster", "ringside cluster fork") {
			t.Errorf("a sidecar of the copy has ended with %v:\n%s", s.Err(), s.Output())
		}
	}
	wantAt(t, dump, stateSQL, untouched)
	p.want("production", "production")
	if p.First().Page("/topology") != topology {
		t.Error("the original's topology has changed")
	}
}

func liveMembers(t testing.TB, s *rig.Sidecar) (names []string) {
	type member struct{ Name, State string }
	for _, m := range rig.Decode[struct{ Members []member }](t, s.Page("/members")).Members {
		if m.State == "alive" {
			names = append(names, m.Name)
		}
	}
	return names
}

// The topology keeps a shard's first address, so only the running sidecars can tell that a later one is the cluster's.
// They also reach the catalog while the new pod does not, and the pod follows their changes.
func TestANewPodTrustsTheAddressesOfItsPeers(t *testing.T) {
	t.Parallel()
	p := startProduction(t, rig.Postgres(t), 1)
	p.First().MustStop()
	withPassword := strings.Replace(p.dsns[0], "@", ":unused@", 1)
	p.Plan.Catalog, p.Plan.Shards[0].DSN = withPassword, withPassword
	p.First().MustStart()

	absentRole := strings.Replace(withPassword, "://", "://absent_", 1)
	p.Plan.Catalog, p.Plan.Shards[0].DSN = absentRole, absentRole
	added := p.Add().MustStart()
	added.Want("production", "GET", "job")
	p.First().MustRun("cache", "weight", "c1", "3", "--wait")
	rig.Await(t, "the pod has the new ring", func() bool { return added.Page("/topology") == p.First().Page("/topology") })
	added.Want("production", "GET", "job")
}

// Guards P3 and P11: a migration creates and fills a new keyspace's table on the home shard alone.
func TestANewTableIsServedWhereTheMigrationPutsItsRows(t *testing.T) {
	t.Parallel()
	c := start(t, plan{shards: 2, keyspaces: []string{
		userNames, keyspace("item", "item:{id:int}", "items", "value: name", "sharded: false"),
	}})
	a, keys := c.first(), append(numbered("user", 20), numbered("item", 20)...)
	for _, key := range keys {
		if reply := a.Try("GET", key); !strings.HasPrefix(reply, "-BADROW") {
			t.Fatalf("GET %s without its table: %s", key, reply)
		}
	}
	c.databases[1].exec(usersAndItems)
	c.databases[0].exec(usersAndItems + `; insert into users select i, 'seeded' from generate_series(1, 20) i;
		insert into items table users`)
	for _, key := range keys {
		var reply string
		rig.Await(t, key+" is served", func() bool {
			reply = a.Try("GET", key)
			return !strings.HasPrefix(reply, "-BADROW")
		})
		if reply != "seeded" {
			t.Fatalf("GET %s: %s", key, reply)
		}
	}
}

// Guards P3 for a time without sidecars. The WAL reader is kept from starting, as by a long backlog.
func TestTheFirstRowsAfterATimeWithoutPodsAreFresh(t *testing.T) {
	t.Parallel()
	c := prepare(t, plan{schema: usersAndItems, keyspaces: []string{userNames}, sidecars: 2})
	db, a, keys := c.databases[0], c.first(), numbered("user", 20)
	db.exec(`insert into users select i, 'old' from generate_series(1, 20) i; grant select on users to ` + db.Other)
	c.Plan.SQL = []string{fmt.Sprintf("users: [{ name: %s, password: secret }]", db.Other)}
	a.MustStart()
	a.MustRun("near", "set", "user", "5ms")
	rig.Eventually(t, a.following)
	for _, key := range keys {
		rig.Eventually(t, func() error { return a.cached(key) })
	}
	a.MustStop()
	db.exec(`update users set name = 'new' where id > 1; delete from users where id = 1`)
	asAdmin := func(statement string) { execAt(t, db.SuperuserDSN, statement) }
	asAdmin("alter role " + db.Owner + " noreplication")

	b := c.sidecars[1]
	b.MustStart()
	conn := rig.Connect(t, fmt.Sprintf("postgres://%s:secret@%s/%s", db.Other, b.Postgres, db.Name))
	wantFresh := func() {
		t.Helper()
		b.Want(rig.NilReply, "GET", keys[0])
		for i, key := range keys[1:] {
			b.Want("new", "GET", key)
			var name string
			rig.Must(t, conn.QueryRow(t.Context(), "select name from users where id = $1", i+2).Scan(&name))
			if name != "new" {
				t.Fatalf("the SELECT of %s gives %s", key, name)
			}
		}
	}
	wantFresh()
	asAdmin("alter role " + db.Owner + " replication")
	rig.Eventually(t, func() error {
		wantFresh()
		return b.cached(keys[1])
	})
}

// Guards P3 while a release adds a keyspace: a sidecar without it takes over the WAL, and skips its changes.
func TestAKeyspaceThatTheWALReaderLacksIsReadFromTheShard(t *testing.T) {
	t.Parallel()
	c := prepare(t, plan{
		schema: usersAndItems, keyspaces: []string{userNames, itemNames}, sidecars: 3, config: "verify_rate: 0",
	})
	db, reader, updated, old := c.databases[0], c.sidecars[0], c.sidecars[1], c.sidecars[2]
	db.exec(`insert into users values (1, 'kept'); insert into items values (1, 'old')`)
	reader.MustStart()
	rig.Eventually(t, reader.following)
	updated.MustStart()
	c.Plan.Keyspaces = []string{userNames}
	old.MustStart()
	rig.Eventually(t, func() error { return updated.cached("user:1") })
	rig.Eventually(t, func() error { return updated.cached("item:1") })

	rig.Must(t, updated.Signal(syscall.SIGSTOP)) // so that it does not take over
	reader.MustStop()
	rig.Await(t, "the old sidecar reads the WAL", func() bool {
		return strings.Contains(old.Printed(), "reading the shard's WAL")
	})
	rig.Must(t, updated.Signal(syscall.SIGCONT))
	db.exec(`update items set name = 'new'`)
	updated.AwaitReply("new", "GET", "item:1")
	hits := updated.Metric("ringside_row_hits_total")
	rig.Await(t, "the other keyspace still hits", func() bool {
		updated.Want("kept", "GET", "user:1")
		return updated.Metric("ringside_row_hits_total") > hits
	})

	old.MustStop()
	rig.Eventually(t, func() error {
		updated.Want("new", "GET", "item:1")
		return updated.cached("item:1")
	})
}
