package sql

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
)

// busySchema has two sharded tables, and the reference table topics.
const busySchema = `
create table posts (id bigint primary key, grp bigint not null, n bigint not null);
create table replies (like posts including all);
create table topics (like posts including all)`

// busyMigrations leave the schema as they found it. Each string is one request. Migrations and clients use the tables
// in the order of busySchema, and no migration strengthens a lock, so one server has no deadlock.
var busyMigrations = [][]string{
	{"alter table posts add extra int"},
	{"create index posts_extra on posts (extra)"},
	{"alter table posts alter extra type bigint"}, // rewrites the table
	{"begin", "lock table posts", "select count(*) from posts", "commit"},
	{
		"begin", "alter table replies add extra int", "update replies set extra = 1", "create index on replies (extra)",
		"commit",
	},
	{"alter table topics add extra int"},
	{"create index concurrently posts_extra_grp on posts (extra, grp)"},
	{"begin", "lock table posts, replies in share mode", "commit"},
	{"alter table posts add check (extra > 0); alter table topics drop extra"},
	{"begin", "alter table posts drop extra", "alter table replies drop extra", "commit"},
}

// Guards P10: beside eight busy clients each migration succeeds, and no client gets an error. The soak also shows that
// no transaction takes 2 s longer than the migration does without clients, which stands for the time that it needs its
// locks. Its time beside the clients would not do, as that includes the waits under test.
func TestMigrationsBesideBusyClients(t *testing.T) {
	t.Parallel()
	cycles, timed := rig.Size(1, 100/len(busyMigrations)), rig.Size(false, true)
	if timed {
		rig.Alone(t)
	} else {
		rig.Busy(t)
	}
	seed := rig.Seed(t)
	c := start(t, plan{
		sidecars: 2, shards: 2, schema: busySchema, sharded: map[string]string{"posts": "id", "replies": "id"},
		endpoint: []string{"cached_tables: [posts, topics]"},
	}.withSettingsOfInit())
	c.First().MustRun("table", "reference", "topics", "--wait")
	c.AwaitMembers()

	t.Run("one server", func(t *testing.T) {
		createSingleServer(c.handle(t), "single").exec(busySchema)
		newBusyApp(c.handle(t), seed, singleServer(c, "single")).migrateBesideClients(cycles)
	})
	t.Run("cluster", func(t *testing.T) {
		app := newBusyApp(c.handle(t), seed, c.endpoints()...)
		if !timed {
			app.migrateBesideClients(cycles)
			return
		}
		var alone []time.Duration
		for _, migration := range busyMigrations {
			alone = append(alone, app.migrate(migration))
		}
		for i, slowest := range app.migrateBesideClients(cycles) {
			if slowest > alone[i]+2*time.Second {
				t.Errorf("a transaction took %v beside %q, which by itself takes %v", slowest, busyMigrations[i], alone[i])
			}
		}
	})
}

// A busyApp is eight clients, and a connection for migrations on each sidecar.
type busyApp struct {
	t         testing.TB
	random    *rand.Rand
	migrators []*client
	clients   []*busyClient
}

func newBusyApp(c *cluster, seed uint64, dsns ...string) *busyApp {
	const clients = 8
	app := &busyApp{t: c, random: rand.New(rand.NewPCG(seed, clients))}
	for _, target := range dsns {
		app.migrators = append(app.migrators, connect(c, target))
	}
	first, second := c.keysOn(0, 1, clients), c.keysOn(1, 1, clients)
	for i := range clients {
		b := &busyClient{writer: i < clients/2, increments: map[string]int64{}}
		b.seededClient = seededClient{conn: connect(c, dsns[i%len(dsns)]), index: i}
		b.random = rand.New(rand.NewPCG(seed, uint64(i)))
		for _, table := range []string{"posts", "replies", "topics"} {
			rows := rowGroup{table, first[i], []int64{first[i], second[i]}}
			b.conn.exec(rows.insertSQL(0, rows.ids...))
			b.rows = append(b.rows, rows)
		}
		app.clients = append(app.clients, b)
	}
	return app
}

func (a *busyApp) migrate(requests []string) time.Duration {
	migrator, began := pick(a.random, a.migrators...), time.Now()
	for _, sql := range requests {
		if _, err := migrator.try(sql); err != nil {
			migrator.close() // the clients may wait for its locks
			a.t.Fatalf("%s, of %q, after %v: %v", sql, requests, time.Since(began), err)
		}
	}
	return time.Since(began)
}

// migrateBesideClients returns the time of the slowest transaction beside each of busyMigrations.
func (a *busyApp) migrateBesideClients(cycles int) []time.Duration {
	var steps []func()
	for _, b := range a.clients {
		steps = append(steps, func() { b.step(a.t) })
	}
	stop := rig.Background(a.t, 5*time.Millisecond, steps...)
	defer stop()
	a.awaitClients()
	slowest, longest := make([]time.Duration, len(busyMigrations)), make([]time.Duration, len(busyMigrations))
	for range cycles {
		for i, migration := range busyMigrations {
			longest[i] = max(longest[i], a.migrate(migration))
			slowest[i] = max(slowest[i], a.awaitClients())
			if a.t.Failed() {
				a.t.Fatalf("a client has failed beside %q", migration)
			}
		}
	}
	for i, migration := range busyMigrations {
		a.t.Logf("up to %.2f s, and %.2f s for a client: %q", longest[i].Seconds(), slowest[i].Seconds(), migration)
	}
	return slowest
}

// awaitClients waits until each client has ended its present transaction. It returns the time of the slowest
// transaction since the last call.
func (a *busyApp) awaitClients() time.Duration {
	times := []time.Duration{0}
	for _, b := range a.clients {
		times = append(times, b.takeTimes()...)
	}
	for _, b := range a.clients {
		rig.Await(a.t, "a further transaction of each client", func() bool {
			further := b.takeTimes()
			times = append(times, further...)
			return len(further) > 0 || a.t.Failed()
		})
	}
	return slices.Max(times)
}

// A busyClient has a row of its own on each shard in each table, so only a migration can make it wait.
type busyClient struct {
	seededClient
	writer     bool
	rows       []rowGroup       // in the order of busySchema
	increments map[string]int64 // by table

	mu    sync.Mutex
	times []time.Duration // of transactions; guarded by mu
}

func (b *busyClient) takeTimes() []time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	times := b.times
	b.times = nil
	return times
}

// step runs one transaction: a statement in autocommit, or a block that uses one or more tables.
func (b *busyClient) step(t testing.TB) {
	if b.err != nil {
		return
	}
	began := time.Now()
	if b.random.IntN(4) == 0 {
		b.use(pick(b.random, b.rows...), true)
	} else {
		b.send("begin")
		first := b.random.IntN(len(b.rows))
		last := first + b.random.IntN(len(b.rows)-first)
		for _, rows := range b.rows[first : last+1] {
			b.use(rows, b.random.IntN(3) == 0)
		}
		b.send("commit")
	}
	if err := b.failure(); err != nil {
		t.Error(err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.times = append(b.times, time.Since(began))
}

// use reads or increments both rows: by one scattered statement, or by their keys in either order.
func (b *busyClient) use(rows rowGroup, scattered bool) {
	form := "select n from @table where %s"
	if b.writer && b.random.IntN(4) > 0 {
		form = "update @table set n = n + 1 where %s returning n"
		b.increments[rows.table]++
	}
	const invariant = "each write counts once"
	want := fmt.Sprint(b.increments[rows.table])
	if scattered {
		b.require(b.send(rows.sql(fmt.Sprintf(form, "@scattered"))) == want+"\n"+want, invariant)
		return
	}
	for _, i := range b.random.Perm(len(rows.ids)) {
		b.require(b.send(rows.only(rows.ids[i]).sql(fmt.Sprintf(form, "@keys"))) == want, invariant)
	}
}
