package sql

import (
	"fmt"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/internal/wait"
)

// idlePlan has all that a sidecar looks after: two shards, the WAL, rows, cached results, a sequence, and a table that
// is to be a reference table.
var idlePlan = plan{
	shards: 2, sidecars: wait.Pollers, viewTTL: "2s", sharded: map[string]string{"events": "account"},
	schema: `create table events (id bigserial, account bigint, primary key (account, id));
create table topics (id bigint primary key); create table drafts (id bigint primary key, title text);
create table labels (id bigint primary key, label text)`,
	keyspaces: []string{`{ name: draft, pattern: "draft:{id:int}", table: drafts, sharded: false, value: title, ttl: 10m }`},
	endpoint:  []string{"cached_tables: [labels]"},
}

// A countedSidecar is one whose sessions on the shards and the catalog are counted apart from those of the others.
type countedSidecar struct {
	*rig.Sidecar
	counters []*rig.StatementCounter // by shard
}

// startWithCounted starts the plan's sidecars, and then one more.
func startWithCounted(t testing.TB, p plan) (*cluster, countedSidecar) {
	t.Helper()
	const mark = "counted"
	c := startServers(t, p, 2)
	var s countedSidecar
	for i, shard := range c.Plan.Shards {
		apart, others := rig.CountApart(t, shard.DSN, mark)
		s.counters, c.Plan.Shards[i].DSN = append(s.counters, apart), others.DSN
	}
	c.Plan.Catalog = c.Plan.Shards[0].DSN
	c.startSidecars(p, map[string][]string{"id": {"users"}, "tenant": {"orders"}})

	for i, counter := range s.counters {
		c.Plan.Shards[i].DSN = counter.DSN
	}
	c.Plan.Catalog = c.Plan.Shards[0].DSN
	c.Plan.SQL[0] = "users:" + userEntry("app", "server_password: "+mark)
	s.Sidecar = c.Add().MustStart()
	c.AwaitMembers()
	return c, s
}

// load returns the sessions that the sidecar has, and the statements that it has sent so far.
func (s countedSidecar) load() (sessions, statements int64) {
	for _, counter := range s.counters {
		sessions += counter.Sessions.Load()
		statements += counter.Statements.Load()
	}
	return sessions, statements
}

// awaitRest returns when the sidecar has had no session and sent nothing for longer than its usual upkeep pauses. A
// busy machine can make it poll for itself, so a window in which it has done so is followed by another.
func (s countedSidecar) awaitRest(t testing.TB) {
	t.Helper()
	const window = 6 * time.Second
	_, sent := s.load()
	since := time.Now()
	rig.Eventually(t, func() error {
		sessions, statements := s.load()
		if sessions > 0 || statements > sent {
			sent, since = statements, time.Now()
		}
		if time.Since(since) < window {
			return fmt.Errorf("%s has %d sessions, and has sent %d statements", s.Name, sessions, statements)
		}
		return nil
	})
}

// Guards P3 and P6: a sidecar beyond the pollers costs the shards nothing at rest, although its application stays
// connected. It then answers from the cache at once, with the present values, and takes over when the pollers die.
func TestAnIdleSidecarLeavesTheShardsAlone(t *testing.T) {
	t.Parallel()
	const label = "select label from labels where id = 1"
	c, idle := startWithCounted(t, idlePlan)
	c.First().MustRun("table", "reference", "topics", "--wait")

	app, other := newResultReader(t, idle.Sidecar, "app"), newResultReader(t, c.First(), "app")
	app.exec("listen news")
	app.exec("unlisten news")
	app.exec("insert into topics values (1)")
	app.exec("insert into labels values (1, 'old')")
	for shard := range c.shards {
		app.exec("insert into events (account) values ($1)", c.keysOn(shard, 1, 1)[0])
	}
	c.admin(0, "alter table drafts rename title to heading")
	idle.Try("GET", "draft:1") // from now on it has a problem to recheck
	idle.Want("OK", "SET", "note:1", "old")
	idle.Want("OK", "SET", "note:2", "kept")
	idle.Want("old", "GET", "note:1")
	app.hit("old", label)
	idle.awaitRest(t)

	other.exec("update labels set label = 'new'")
	other.hit("new", label)
	c.First().Want("OK", "SET", "note:1", "new")
	c.First().Want("kept", "GET", "note:2") // its write is long past, so the WAL reader deletes no copy any more
	hits := idle.Metric("ringside_row_hits_total")
	idle.Want("kept", "GET", "note:2")
	if idle.Metric("ringside_row_hits_total") != hits+1 {
		t.Error("the first read after the rest was no hit")
	}
	idle.Want("new", "GET", "note:1")
	app.want("new", label)

	if idle.Metric("ringside_shard_table_errors") == 0 {
		t.Error("the missing column is not reported")
	}
	c.admin(0, "alter table drafts rename heading to title")
	rig.Await(t, "the keyspace's problem ends", func() bool { return idle.Metric("ringside_shard_table_errors") == 0 })

	for _, poller := range c.Sidecars[:wait.Pollers] {
		rig.Must(t, poller.Kill())
	}
	c.admin(0, "update notes set body = 'direct'")
	idle.AwaitReply("direct", "GET", "note:1")
}
