package guest

import (
	"encoding/json"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// The table that is migrated has three groups of rows. Only the migration changes the quiet ones, so nothing else
// invalidates their copies.
const (
	lastQuiet = 30 // from 1 on; those up to 15 are the partition low
	written   = 31 // written through ringside right after the migration
	lastBusy  = 60 // those after written are updated past ringside all the time
)

const (
	migratedColumns = `create type mood as enum ('calm', 'angry');
		create table things (id int primary key, n bigint not null default 0, v int not null default 5,
			code int not null, mood mood default 'calm', twice bigint generated always as (n * 2) stored)`
	migratedPartitions = ` partition by range (id);
		create table low partition of things for values from (1) to (16);
		create table high partition of things for values from (16) to (maxvalue)`
)

// A migration is run on one shard after the other.
type migration struct {
	name        string
	partitioned bool
	before      string // run before the rows are cached
	statements  string
	column      string // that is written through ringside afterwards; default n
}

var migrations = []migration{
	{name: "retype with using", statements: "alter table things alter v type bigint using v * 100"},
	{
		name: "add a column with a default", column: "added",
		statements: "alter table things add added int default 7",
	},
	{name: "drop a column", statements: "alter table things drop v"},
	{name: "rename a column", statements: "alter table things rename v to renamed", column: "renamed"},
	{name: "rename a label", statements: "alter type mood rename value 'calm' to 'serene'"},
	{name: "truncate a partition", partitioned: true, statements: "truncate low"},
	{name: "detach a partition", partitioned: true, statements: "alter table things detach partition low"},
	{
		name: "attach a partition", partitioned: true, before: "alter table things detach partition low",
		statements: "alter table things attach partition low for values from (1) to (16)",
	},
	{
		name: "swap the table by renaming",
		statements: `lock table things; create table successor (like things including all);
			insert into successor (id, n, v, code) select id, n, v + 1, code from things;
			alter table things rename to former; alter table successor rename to things`,
	},
	{name: "replica identity full", statements: "alter table things replica identity full"},
	{
		name:       "a wider primary key",
		statements: "alter table things add unique (id), drop constraint things_pkey, add primary key (id, code)",
	},
	{
		name: "a primary key without the key's column", // the log names a row by its replica identity
		statements: `alter table things add unique (id), drop constraint things_pkey, add primary key (code);
			alter table things replica identity using index things_id_key`,
	},
	{name: "widen the key's type", statements: "alter table things alter id type bigint"},
	{name: "drop an expression", statements: "alter table things alter twice drop expression", column: "twice"},
}

// Guards P3 and P9: after a migration every read becomes right, later changes are seen, and no write fails.
func TestMigrationsAreSeen(t *testing.T) {
	t.Parallel()
	for _, m := range rig.Size(migrations[:1], migrations) {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			// The first write after a migration reads the system catalogs within its time limit, which cannot be
			// raised. All cases at once leave that too little CPU time.
			if allCases := rig.Size(false, true); allCases {
				rig.Busy(t)
			}
			m.check(t, "")
		})
	}
}

// After a migration no read is stale for longer than 4 s, with the default view_ttl. It runs each case once, whatever
// b.N is: use -benchtime 1x.
func BenchmarkMigrations(b *testing.B) {
	const bound = 4 * time.Second
	for _, m := range migrations {
		b.Run(m.name, func(b *testing.B) {
			stale := m.check(b, "1s")
			b.ReportMetric(0, "ns/op") // leaves it out: most of the time goes to starting a cluster
			b.ReportMetric(float64(stale.Milliseconds()), "longest-stale-ms")
			if stale > bound {
				b.Errorf("a read was stale for %v; the bound is %v", stale, bound)
			}
		})
	}
}

// check migrates a table on two shards under writes. It returns an upper bound of the time for which a read was stale:
// after the migration, or after an update that follows it.
func (m migration) check(t testing.TB, viewTTL string) (stale time.Duration) {
	c := m.setUp(t, viewTTL)
	stopWriting := c.updateBusyThings()

	began := time.Now()
	c.exec(m.statements)
	m.writeThroughRingside(c)
	c.awaitThings(written)
	stale = time.Since(began)

	// Updates must be seen while ringside adapts to the migration, and afterwards, when no flush can hide a missed one.
	update := func() {
		began := time.Now()
		c.exec(fmt.Sprintf("update things set n = n + 1 where id <= %d", written))
		c.awaitThings(written)
		stale = max(stale, time.Since(began))
	}
	update()
	c.outwaitFlushes("alter table things add adapted bool")
	update()

	stopWriting()
	c.awaitThings(lastBusy)
	return stale
}

// setUp returns a cluster in which the quiet rows are cached for minutes, and no flush is due.
func (m migration) setUp(t testing.TB, viewTTL string) *cluster {
	schema := migratedColumns
	if m.partitioned {
		schema += migratedPartitions
	}
	c := start(t, plan{
		schema: schema, keyspaces: []string{keyspace("thing", "thing:{id:int}", "things", "negative_ttl: 10m")},
		sidecars: 2, shards: 2, viewTTL: viewTTL,
		config: "verify_rate: 0", // the sampler deletes the stale copies that it finds
	})
	c.first().MustRun("table", "shard", "things", "--by", "id", "--wait")
	c.exec(fmt.Sprintf(`insert into things (id, code) select i, -i from generate_series(1, %d) i
		join ringside.ownership o on o.vnode = ringside.vnode(i::text) and o.state = 'owned'`, lastBusy))
	c.awaitFollowing()
	c.outwaitFlushes("alter table things add prepared bool; " + m.before)
	return c
}

// outwaitFlushes returns when the quiet rows are cached and the flushes for earlier changes of the table are over. It
// runs a last change that shows in every row: once that one has been seen, the earlier ones have.
func (c *cluster) outwaitFlushes(lastChange string) {
	c.t.Helper()
	c.cacheThings()
	c.exec(lastChange)
	c.awaitThings(lastQuiet)
	c.cacheThings()
}

// writeThroughRingside wants a write to be stored as given, although the sidecar may not have noticed the migration.
func (m migration) writeThroughRingside(c *cluster) {
	c.t.Helper()
	column := "n"
	if m.column != "" {
		column = m.column
	}
	c.sidecars[1].Want("OK", "SET", thingKey(written), fmt.Sprintf(`{%q:4242}`, column), "XX")
	if row := c.things()[written]; string(rig.Decode[map[string]json.RawMessage](c.t, row)[column]) != "4242" {
		c.t.Errorf("%s was set to 4242, and the shard has %s", column, row)
	}
}

func thingKey(id int) string { return "thing:" + strconv.Itoa(id) }

// things returns what GET should give for each id, by the shards' own word.
func (c *cluster) things() map[int]string {
	c.t.Helper()
	all := map[int]string{}
	for id := 1; id <= lastBusy; id++ {
		all[id] = rig.NilReply
	}
	for _, d := range c.shards() {
		rows := d.query("select coalesce(json_object_agg(id, row_to_json(t)::text), '{}')::text from things t")
		for id, row := range rig.Decode[map[int]string](c.t, rows) {
			all[id] = row
		}
	}
	return all
}

// awaitThings waits until every sidecar gives the rows up to an id as the shards have them.
func (c *cluster) awaitThings(last int) {
	c.t.Helper()
	right := c.things()
	for _, s := range c.sidecars {
		for id := 1; id <= last; id++ {
			s.AwaitReply(right[id], "GET", thingKey(id))
		}
	}
}

// cacheThings waits until the quiet rows are cached for longer than any wait of a test.
func (c *cluster) cacheThings() {
	c.t.Helper()
	rig.Eventually(c.t, func() error {
		for id := 1; id <= lastQuiet; id++ {
			if err := c.first().cached(thingKey(id)); err != nil {
				return err
			}
		}
		return nil
	})
}

// updateBusyThings updates rows on every shard as psql would, until stop is called. A write that fails fails the test.
func (c *cluster) updateBusyThings() (stop func()) {
	c.t.Helper()
	var steps []func()
	for _, d := range c.shards() {
		conn := rig.Connect(c.t, d.DSN)
		steps = append(steps, func() {
			const update = "update things set n = n + 1 where id > $1"
			tag, err := conn.Exec(c.t.Context(), update, pgx.QueryExecModeSimpleProtocol, written)
			if (err != nil || tag.RowsAffected() == 0) && !c.t.Failed() {
				c.t.Errorf("a write past ringside on %s: %q, %v", d.shard, tag, err)
			}
		})
	}
	return rig.Background(c.t, 20*time.Millisecond, steps...)
}
