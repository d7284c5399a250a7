package guest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// listedTable is a line of `table list`.
type listedTable struct {
	Name, Kind, Column, State, Problem string
	Keyspaces                          []string
}

func (s *sidecar) listedTable(listing, name string) listedTable {
	s.c.t.Helper()
	all := rig.Decode[struct{ Tables []listedTable }](s.c.t, listing).Tables
	i := slices.IndexFunc(all, func(t listedTable) bool { return t.Name == name })
	if i < 0 {
		s.c.t.Fatalf("%s is not among %+v", name, all)
	}
	return all[i]
}

func (s *sidecar) wantTable(name, kind, state string) {
	s.c.t.Helper()
	if got := s.listedTable(s.MustRun("table", "list", "--json"), name); got.Kind != kind || got.State != state {
		s.c.t.Fatalf("got %+v, want it %s and %s", got, kind, state)
	}
}

func (s *sidecar) awaitTable(name, state, problem string) {
	s.c.t.Helper()
	rig.Eventually(s.c.t, func() error {
		if got := s.listedTable(s.Page("/tables"), name); got.State != state || !strings.Contains(got.Problem, problem) {
			return fmt.Errorf("got %+v, want %s and %q", got, state, problem)
		}
		return nil
	})
}

// wantFailure fails unless a command ends with an error that has all the parts.
func (s *sidecar) wantFailure(command string, parts ...string) {
	s.c.t.Helper()
	s.Run(strings.Fields(command)...).Fails(parts...)
}

// rowCounts returns how many rows of a table each shard has.
func (c *cluster) rowCounts(table string) (counts []int) {
	c.t.Helper()
	for _, d := range c.databases {
		n, err := strconv.Atoi(d.query("select count(*)::text from " + table))
		rig.Must(c.t, err)
		counts = append(counts, n)
	}
	return counts
}

// wantSpread fails unless two shards have n rows between them, each on its owner, and both have some.
func (c *cluster) wantSpread(table string, n int) {
	c.t.Helper()
	if got := c.rowCounts(table); got[0]+got[1] != n || got[0] == 0 || got[1] == 0 {
		c.t.Fatalf("the shards have %v rows of %s, want %d on both together", got, table, n)
	}
	c.first().MustRun("move", "verify")
}

const counters = `create table counters (id bigint primary key, n bigint not null default 0)`

// startWithRowsAtHome starts two shards of which only the first has rows of counters.
func startWithRowsAtHome(t *testing.T, p plan, rows int) *cluster {
	t.Helper()
	p.schema, p.shards = counters, 2
	c := prepare(t, p)
	c.databases[0].exec(fmt.Sprintf("insert into counters select generate_series(1, %d)", rows))
	for _, s := range c.sidecars {
		s.MustStart()
	}
	return c
}

// countUp increments counters 1 to n through one sidecar and reads them through the other, until stop is called. Each
// read must show all acknowledged increments. A distribution refuses commands for a while, and those must have changed
// nothing. stop runs a last round, in which none may be refused.
func (c *cluster) countUp(n int, pause time.Duration) (stop func()) {
	distributing := true
	refused := func(reply string) bool { return distributing && strings.HasPrefix(reply, "-TRYAGAIN") }
	var steps []func()
	for _, key := range numbered("counter", n) {
		round, acknowledged := 0, 0
		steps = append(steps, func() {
			if round++; c.t.Failed() {
				return
			}
			if reply := c.sidecars[round%2].Try("HINCRBY", key, "n", 1); !refused(reply) {
				if acknowledged++; reply != strconv.Itoa(acknowledged) {
					c.t.Errorf("increment %d of %s gives %s", acknowledged, key, reply)
				}
			}
			read := c.sidecars[(round+1)%2].Try("HGET", key, "n")
			if !refused(read) && read != strconv.Itoa(acknowledged) {
				c.t.Errorf("%s reads %s after %d increments", key, read, acknowledged)
			}
		})
	}
	stopSteps := rig.Background(c.t, pause, steps...)
	return func() {
		stopSteps()
		distributing = false
		for _, step := range steps {
			step()
		}
	}
}

// Guards P3 and P4 while a home table becomes a sharded one.
func TestAHomeTableIsServedWholeAndThenDistributed(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rows := 5000
	home := keyspace("counter", "counter:{id:int}", "counters", "sharded: false")
	c := startWithRowsAtHome(t, plan{keyspaces: []string{home}, sidecars: 2}, rows)
	a := c.first()
	for id := 101; id <= 120; id++ {
		a.Want("0", "HGET", fmt.Sprint("counter:", id), "n")
		a.Want("OK", "SET", fmt.Sprint("counter:", rows+id), `{"n":7}`)
	}
	if got := c.rowCounts("counters"); got[0] != rows+20 || got[1] != 0 {
		t.Fatalf("the shards have %v rows", got)
	}
	c.awaitFollowing()
	c.databases[0].exec("update counters set n = 5 where id between 101 and 120")
	for id := 101; id <= 120; id++ {
		a.AwaitReply("5", "HGET", fmt.Sprint("counter:", id), "n")
	}

	a.MustRun("table", "shard", "counters", "--by", "id", "--dry-run")
	a.wantTable("public.counters", "home", "ready")
	stop := c.countUp(8, 0)
	c.sidecars[1].MustRun("table", "shard", "counters", "--by", "id", "--wait")
	stop()
	a.wantTable("public.counters", "sharded", "ready")
	c.wantSpread("counters", rows+20)
	for id := 101; id <= 120; id++ {
		a.Want(fmt.Sprintf(`{"id":%d,"n":5}`, id), "GET", fmt.Sprint("counter:", id))
	}
	a.wantFailure("table detach counters", "shard s2 has rows", "weight 0")

	// Back to one shard, and out.
	a.MustRun("shard", "weight", "s2", "0")
	a.MustRun("move", "start", "--wait")
	a.MustRun("table", "detach", "counters", "--wait")
	a.wantTable("public.counters", "home", "ready")
	const left = `select ((select count(*) from pg_trigger where tgrelid = 'counters'::regclass) +
		(select count(*) from pg_index where indrelid = 'counters'::regclass and not indisprimary))::text`
	if got := c.databases[0].query(left); got != "0" {
		t.Errorf("%s triggers and indexes are left", got)
	}
	a.Want("5", "HGET", "counter:101", "n")
	a.wantFailure("shard remove s1", "home shard")
}

// A keyspace asks for a sharded table, but half of the rows would be out of reach then.
func TestATableWhoseRowsAreAllOnTheHomeShardStaysThere(t *testing.T) {
	t.Parallel()
	c := startWithRowsAtHome(t, plan{keyspaces: []string{keyspace("counter", "counter:{id:int}", "counters")}}, 40)
	rig.Soak(t)
	a := c.first()
	for id := 1; id <= 40; id++ {
		a.Want("0", "HGET", fmt.Sprint("counter:", id), "n")
	}
	if o := a.Run("nodes"); !strings.Contains(o.Stdout+o.Stderr, "ringside table shard public.counters --by id") {
		t.Errorf("nodes does not give the cure:\n%s%s", o.Stdout, o.Stderr)
	}
	a.wantFailure("shard attach counters", "table shard")
}

// Rows that were loaded into the home shard after the keyspace was declared join those that the owners have.
func TestADistributionThatFailsLeavesNothingBehind(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startWithRowsAtHome(t, plan{keyspaces: []string{keyspace("counter", "counter:{id:int}", "counters")}}, 0)
	a, home, other := c.first(), c.databases[0], c.databases[1]
	for id := 1; id <= 20; id++ {
		a.Want("1", "HINCRBY", fmt.Sprint("counter:", id), "n", 1)
	}
	doubled := other.query("select min(id)::text from counters")
	home.exec("insert into counters select generate_series(21, 1000) union select " + doubled)
	before := c.rowCounts("counters")

	a.wantFailure("table shard counters --by id --wait", "cancelled", "(id)=("+doubled+")")
	if got := c.rowCounts("counters"); !slices.Equal(got, before) {
		t.Fatalf("the shards have %v rows, and had %v", got, before)
	}
	home.exec("update counters set n = 2 where id > 20; delete from counters where id = " + doubled)

	a.MustRun("table", "shard", "counters", "--by", "id", "--wait")
	c.wantSpread("counters", 1000)
	for id := 1; id <= 40; id++ {
		a.Want(strconv.Itoa(1+(id-1)/20), "HGET", fmt.Sprint("counter:", id), "n")
	}
}

// Each step is held up by a lock, and the sidecars are killed in it.
func TestADistributionOutlivesItsSidecars(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startWithRowsAtHome(t, plan{}, 3000)
	a, home, other := c.first(), c.databases[0], c.databases[1]
	restart := func() {
		rig.Must(t, a.Kill())
		a.MustStart()
	}

	writer := home.hold("update counters set n = 1 where id = 1")
	a.MustRun("table", "shard", "counters", "--by", "id")
	a.awaitTable("public.counters", "preparing", "shard s1: it waits for process")
	a.wantFailure("move start --vnodes 0-9 --to s2", "table public.counters is being changed")
	a.MustRun("table", "detach", "counters")
	writer()
	a.awaitTable("public.counters", "ready", "")
	a.wantTable("public.counters", "home", "ready")

	copying := other.hold("insert into ringside.table_change (tbl, begun) values ('public.counters', 0)")
	a.MustRun("table", "shard", "counters", "--by", "id")
	a.awaitTable("public.counters", "distributing", "")
	cleaning := home.hold("select from counters for share")
	restart()
	copying()
	a.awaitTable("public.counters", "cleaning", "")
	a.wantFailure("table detach counters", "committed")
	restart()
	cleaning()
	a.awaitTable("public.counters", "ready", "")
	a.wantTable("public.counters", "sharded", "ready")
	c.wantSpread("counters", 3000)
}

func TestWhatCannotBeShardedIsRefusedBeforeAnyChange(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{shards: 2, schema: counters + `;
		create table notes (id bigint primary key, counter bigint not null references counters);
		create table log (line text not null)`,
		keyspaces: []string{keyspace("note", "note:{id:int}", "notes", "sharded: false")},
	})
	c.databases[0].exec("insert into counters select generate_series(1, 100)")
	a := c.first()
	a.MustStart()
	a.wantFailure("table shard nothing --by id", "no table nothing")
	a.wantFailure("table shard counters --by nothing", "nothing")
	a.wantFailure("table shard log --by line", "primary key")
	a.wantFailure("table shard counters --by id", "notes_counter_fkey")
	a.wantFailure("table shard notes --by counter", "keyspace note", "shard_by")
	for _, name := range []string{"public.counters", "public.log", "public.notes"} {
		a.wantTable(name, "home", "ready")
	}
}

// A home table needs to exist on the home shard only, and stays there when vnodes move.
func TestAHomeTableStaysWhenVnodesMove(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{schema: counters, spares: 1, keyspaces: []string{
		keyspace("counter", "counter:{id:int}", "counters"),
		keyspace("film", "film:{id:int}", "films", "value: title", "sharded: false"),
	}})
	c.databases[0].exec(`create table films (id int primary key, title text);
		insert into films select i, 'film ' || i from generate_series(1, 40) i;
		insert into counters select generate_series(1, 100)`)
	a := c.first()
	a.MustStart()
	a.MustRun("shard", "add", "s0", c.databases[1].DSN, "--wait") // before s1 by name
	a.wantTable("public.counters", "sharded", "unguarded")
	a.MustRun("table", "shard", "counters", "--by", "id", "--wait")
	a.MustRun("move", "start", "--wait")
	c.wantSpread("counters", 100)
	for id := 1; id <= 40; id++ {
		key := fmt.Sprint("film:", id)
		a.Want(fmt.Sprint("film ", id), "GET", key)
		a.Want("OK", "SET", key, "new")
		a.Want("new", "GET", key)
	}

	// A guard that was put on it by hand would have a move take its rows away from the home shard.
	c.databases[1].exec(`create table films (id int primary key, title text)`)
	c.exec(`select ringside.attach('films', 'id')`)
	a.wantFailure("move start --vnodes 0-65535 --to s1", "films", "home table")
}

func TestAPartitionedTableIsDistributedAndItsOverridesAreKept(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := prepare(t, plan{shards: 2, schema: `
		create table events (tenant text, id int, primary key (tenant, id)) partition by range (id);
		create table early partition of events for values from (0) to (10);
		create table late partition of events default`})
	c.databases[0].exec("insert into events select 'tenant' || n, i from generate_series(1, 50) n, generate_series(1, 20) i")
	a := c.first()
	a.MustStart()
	c.exec("create table pins (tenant text primary key)")
	a.MustRun("table", "shard", "pins", "--by", "tenant", "--wait")
	const ownedAtHome = `select min(tenant) from events, ringside.owner o where o.vnode = ringside.vnode(tenant)`
	pinned := c.databases[0].query(ownedAtHome)
	a.MustRun("override", "set", pinned, "s2", "--wait")

	a.MustRun("table", "shard", "events", "--by", "tenant", "--wait")
	c.wantSpread("events", 1000)
	if got := c.databases[1].query("select count(*)::text from late where tenant = $1", pinned); got != "11" {
		t.Errorf("s2 has %s late rows of %s, want 11", got, pinned)
	}
}
