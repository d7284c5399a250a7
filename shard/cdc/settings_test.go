package cdc

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard/keyspace"
)

// Where the settings do not allow it, the follower says what to do, is off without making a fuss, and tries again.
func TestOffWithoutLogicalLog(t *testing.T) {
	server := rig.OwnPostgres(t, map[string]string{"wal_level": "replica"})
	b := bedAt(t, server.DSN())
	var s sink
	f, _ := b.follow(quick(), &s)
	state := b.awaitRole(f, Off)
	if !strings.Contains(state.Reason, "wal_level") || f.Degraded(b.name) {
		t.Errorf("state %+v, degraded %v", state, f.Degraded(b.name))
	}
}

func TestOffWithoutAFreeSlotUntilThereIsOne(t *testing.T) {
	server := rig.OwnPostgres(t, map[string]string{"max_replication_slots": "1"})
	b := bedAt(t, server.DSN())
	b.exec("select pg_create_physical_replication_slot('somebody')")
	var s sink
	f, _ := b.follow(quick(), &s)
	if state := b.awaitRole(f, Off); !strings.Contains(state.Reason, "all replication slots are in use") {
		t.Errorf("state %+v", state)
	}
	b.exec("select pg_drop_replication_slot('somebody')")
	b.awaitRole(f, Active)
	b.probe(&s)
}

// asRole is the bed's DSN as another role.
func (b *bed) asRole(role string) string {
	b.t.Helper()
	u, err := url.Parse(b.dsn)
	if err != nil {
		b.t.Fatal(err)
	}
	u.User = url.User(role)
	return u.String()
}

// A role that owns nothing and may not replicate; then one that may; then one whose publication somebody made.
func TestPrivileges(t *testing.T) {
	server := rig.OwnPostgres(t, nil)
	b := bedAt(t, server.DSN())
	b.script(`create role app login; grant usage on schema ringside to app; grant select on ringside.view to app; grant select, update on ringside.cdc to app;
grant all on ringside.watcher, ringside.fingerprint to app`)
	var s sink
	plain := *b
	plain.dsn = b.asRole("app")
	f, _ := plain.follow(quick(), &s)
	if state := b.awaitRole(f, Off); !strings.Contains(state.Advice, "alter role ... replication") {
		t.Errorf("state %+v", state)
	}
	b.script(`alter role app replication`)
	rig.Await(t, "the lack of the next privilege shows", func() bool {
		return strings.Contains(f.State()[0].Reason, "create the publication")
	})
	b.script(`create publication ringside for table users (id), orders (tenant, id) with (publish_via_partition_root = true)`)
	state := b.awaitRole(f, Active)
	if why := state.Left["doc"]; !strings.Contains(why, "lacks the table") || len(state.Left) != 1 {
		t.Errorf("left are %v", state.Left)
	}
	if !strings.Contains(state.Hazard, `ADD TABLE ONLY "public"."users"`) {
		t.Errorf("the column lists that the role may not remove are not told of: %q", state.Hazard)
	}
	b.script("insert into users values (1, '', ''); insert into docs values (gen_random_uuid(), '')")
	b.probe(&s)
	if got := s.taken(); !slices.Equal(got, []string{"user:1 1"}) {
		t.Errorf("handed out %q", got)
	}
}

// A table that cannot be followed is not published, since PostgreSQL would refuse the application's updates of it.
func TestTablesWithoutIdentityAreLeftAlone(t *testing.T) {
	b := newBed(t)
	b.script(`create table bare (id int not null, v text); create unique index on bare (id);
create table mail (id int primary key, address text not null unique); create unlogged table quick (id int primary key)`)
	cfg := quick()
	cfg.Keyspaces = testKeyspaces(t)
	for _, table := range []string{"bare", "quick", "absent"} {
		cfg.Keyspaces = append(cfg.Keyspaces, compile(t, keyspace.Spec{Name: table, Pattern: table + ":{id:int}", Table: table}))
	}
	cfg.Keyspaces = append(cfg.Keyspaces, compile(t, keyspace.Spec{Name: "mail", Pattern: "mail:{address}", Table: "mail"}))
	var s sink
	f, _ := b.follow(cfg, &s)
	state := b.awaitRole(f, Active)
	if len(state.Left) != 4 {
		t.Errorf("left are %v", state.Left)
	}
	b.script("insert into bare values (1, ''); update bare set v = 'x'; insert into mail values (1, 'a@b'); update mail set address = 'c@d'")
	b.probe(&s)
	if got := s.taken(); len(got) > 0 {
		t.Errorf("handed out %q", got)
	}
	// Mended while it is followed: everything of those tables that may have been cached is flushed.
	b.script("alter table bare replica identity using index bare_id_idx; alter table mail replica identity full; create table absent (id int primary key)")
	rig.Await(t, "the tables are followed", func() bool {
		states := f.State()
		return states[0].Role == Active && len(states[0].Left) == 1 && states[0].Reason == ""
	})
	b.script("update bare set v = 'y'; update mail set address = 'e@f'; insert into absent values (7)")
	b.probe(&s)
	if got, want := s.taken(), []string{"absent:7 7", "bare:1 1", "mail:c@d c@d", "mail:e@f e@f"}; !slices.Equal(got, want) {
		t.Errorf("handed out %q, want %q", got, want)
	}
	for _, name := range []string{"bare", "mail", "absent"} {
		if !slices.Contains(s.flushes(), name) {
			t.Errorf("%s was not flushed: %q", name, s.flushes())
		}
	}
}

// I3: a table that is replaced by another one of its name was not published. What may have been cached of it until it is gets flushed, and once more
// when all transactions have ended that began before.
func TestATableIsReplaced(t *testing.T) {
	b := newBed(t)
	var s sink
	f, _ := b.follow(quick(), &s)
	b.awaitRole(f, Active)
	b.script(`create table next (id bigint primary key, name text); insert into next values (1, 'new')`)
	slow := b.connect()
	run := func(sql string) {
		t.Helper()
		if _, err := slow.PgConn().Exec(t.Context(), sql).ReadAll(); err != nil {
			t.Fatal(err)
		}
	}
	run("begin; insert into other values (1)")
	b.script(`begin; alter table users rename to former; alter table next rename to users; commit`)
	rig.Await(t, "the table is flushed", func() bool { return slices.Contains(s.flushes(), "user") })
	if state := f.State()[0]; state.Role == Active && state.Reason == "" {
		t.Errorf("nothing is owed while a transaction from before is under way: %+v", state)
	}
	run("commit")
	b.awaitRole(f, Active)
	if got := s.flushes(); !slices.Equal(got, []string{"user", "user"}) {
		t.Errorf("flushed %q, want the keyspace of the table twice", got)
	}
	b.script("update users set name = 'newest' where id = 1; update former set name = 'old'")
	b.probe(&s)
	if got := s.taken(); !slices.Equal(got, []string{"user:1 1"}) {
		t.Errorf("handed out %q", got)
	}
}

// Everybody sees that following lags, and that it no longer does.
func TestDegradedWhileFollowingLags(t *testing.T) {
	b := newBed(t)
	var s, idle sink
	cfg := quick()
	cfg.LagLimit = time.Second
	other := cfg
	other.Sidecar = "a2"
	f, _ := b.follow(cfg, &s)
	b.awaitRole(f, Active)
	g, _ := b.follow(other, &idle)
	b.awaitRole(g, StandBy)
	well := func() bool { return !f.Degraded(b.name) && !g.Degraded(b.name) }
	rig.Await(t, "all is well", well)
	var refuse atomic.Bool
	refuse.Store(true)
	s.setFail(func() error {
		if refuse.Load() {
			return errors.New("the cache servers are away")
		}
		return nil
	})
	b.script("insert into users values (1, '', '')")
	rig.Await(t, "both are degraded", func() bool { return f.Degraded(b.name) && g.Degraded(b.name) })
	refuse.Store(false)
	rig.Await(t, "all is well again", well)
	if got := b.text("select (select s < 3600 from (" + LagSQL + ") as l(who, s))"); got != "true" {
		t.Errorf("LagSQL is not a number: %q", got)
	}
}

// A shard that is not installed, or is another one, is not followed.
func TestOnlyTheShardItself(t *testing.T) {
	b := newBed(t)
	var s sink
	real := b.name
	b.name = "another"
	f, _ := b.follow(quick(), &s)
	b.name = real
	if state := b.awaitRole(f, Down); !strings.Contains(state.Reason, fmt.Sprintf("shard %q", real)) {
		t.Errorf("state %+v", state)
	}
	if !f.Degraded("another") {
		t.Error("a shard that nobody follows is not degraded")
	}
	if err := f.Apply([]Shard{{Name: real, DSN: b.dsn}}); err != nil {
		t.Fatal(err)
	}
	b.awaitRole(f, Active)
	if err := f.Apply([]Shard{{Name: real, DSN: "postgres://u:secret@%zz/"}}); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("a broken dsn: %v", err)
	}
	if err := f.Apply(nil); err != nil {
		t.Fatal(err)
	}
	rig.Await(t, "nothing is followed", func() bool { return len(f.State()) == 0 })
}

// What a table's rows are logged with is for each partition to say. None may be published with fewer columns than its replica identity has: PostgreSQL would refuse the
// application's updates of it. And only what all of them have tells which row was changed.
func TestPartitionsWithIdentitiesOfTheirOwn(t *testing.T) {
	b := newBed(t)
	b.script(`create table whole (region int, id int, v text, primary key (region, id)) partition by list (region);
create table whole_1 partition of whole for values in (1); create table whole_2 partition of whole for values in (2);
alter table whole_1 replica identity full;
create table code (region int not null, id int, code int not null, primary key (region, id), unique (region, code)) partition by list (region);
create table code_1 partition of code for values in (1);
alter table code replica identity full;
create table parent (id int primary key, v text); create table child () inherits (parent)`)
	cfg := quick()
	cfg.Keyspaces = append(testKeyspaces(t), compile(t, keyspace.Spec{Name: "whole", Pattern: "whole:{region:int}:{id:int}", Table: "whole", ShardBy: "id"}),
		compile(t, keyspace.Spec{Name: "code", Pattern: "code:{region:int}:{code:int}", Table: "code", ShardBy: "code"}),
		compile(t, keyspace.Spec{Name: "parent", Pattern: "parent:{id:int}", Table: "parent"}))
	var s sink
	f, _ := b.follow(cfg, &s)
	state := b.awaitRole(f, Active)
	if !strings.Contains(state.Left["code"], "each of the table's partitions") || !strings.Contains(state.Left["parent"], "inherit") || len(state.Left) != 2 {
		t.Errorf("left are %q", state.Left)
	}
	b.script(`insert into whole values (1, 10), (2, 20); insert into child values (1, ''); insert into code values (1, 1, 1)`)
	b.probe(&s)
	s.taken()
	b.script(`update whole set v = 'x'; update whole set id = 11 where id = 10; delete from whole where id = 20; update child set v = 'x'; update code set code = 2`)
	b.probe(&s)
	if got, want := s.taken(), []string{"whole:1:10 10", "whole:1:11 11", "whole:2:20 20"}; !slices.Equal(got, want) {
		t.Errorf("handed out %q, want %q", got, want)
	}
	b.script(`alter table code_1 replica identity full`)
	rig.Await(t, "the other table is followed", func() bool { return slices.Contains(s.flushes(), "code") && f.State()[0].Left["code"] == "" })
	b.awaitRole(f, Active)
	b.script(`update code set code = 3`)
	b.probe(&s)
	if got, want := s.taken(), []string{"code:1:2 2", "code:1:3 3"}; !slices.Equal(got, want) {
		t.Errorf("handed out %q, want %q", got, want)
	}
}

// I3: a publication that looks as it did may have been another one meanwhile, and so may a table: what changed in between was not in the log, whether somebody
// followed at the time or not.
func TestThePublicationWasAnotherForAMoment(t *testing.T) {
	for name, c := range map[string]struct {
		followed       bool
		before, change string
		flushed        []string
	}{
		"a table is taken out for a moment": {true, "",
			"alter publication ringside drop table users; insert into users values (1, 'missed', ''); alter publication ringside add table users (id)", []string{"user"}},
		"it is made again": {false, "",
			"drop publication ringside; create publication ringside for table users (id), orders (tenant, id), docs (id) with (publish_via_partition_root = true)",
			[]string{"doc", "order", "order2", "user"}},
		"a kind of change is left out": {false, "",
			"alter publication ringside set (publish = 'insert'); alter publication ringside set (publish = 'insert, update, delete, truncate')",
			[]string{"doc", "order", "order2", "user"}},
		"a table is replaced where all are published": {true,
			"create publication ringside for all tables with (publish_via_partition_root = true); create table next (id bigint primary key, name text, blob text)",
			"alter table users rename to former; alter table next rename to users", []string{"user"}},
		"nothing of ours": {false, "", "create publication another for table users; alter publication another drop table users; alter table users add column more int", nil},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			b.script(c.before)
			var s sink
			f, stop := b.follow(quick(), &s)
			b.awaitRole(f, Active)
			if !c.followed {
				stop()
			}
			b.script("begin; " + c.change + "; commit")
			if !c.followed {
				f, _ = b.follow(quick(), &s)
			}
			flushes := func() []string {
				got := s.flushes()
				slices.Sort(got)
				return slices.Compact(got)
			}
			rig.Await(t, fmt.Sprintf("flushed are %q", c.flushed), func() bool { return slices.Equal(flushes(), c.flushed) })
			b.awaitRole(f, Active)
			b.probe(&s)
			if got := flushes(); !slices.Equal(got, c.flushed) {
				t.Errorf("flushed %q, want %q", got, c.flushed)
			}
		})
	}
}

// The server's clock is set back: until it is where it was, the time of the last mark must not count as now.
func TestTheClockOfTheServerIsSetBack(t *testing.T) {
	b := newBed(t)
	b.exec("update ringside.cdc set beat = clock_timestamp() + interval '1 hour', follower = 'a2'")
	site, err := openSite(t.Context(), Shard{Name: b.name, DSN: b.dsn}, quick().WithDefaults())
	if err != nil {
		t.Fatal(err)
	}
	defer site.close()
	if seen, err := site.look(t.Context()); err != nil || seen.aged {
		t.Errorf("a mark that is still to come was %v ago, %v", seen.age, err)
	}
	if got := b.text("select (select s from (" + LagSQL + ") as l(who, s)) is null"); got != "true" {
		t.Errorf("LagSQL says that all is well")
	}
	for _, c := range []struct{ at, want string }{ // the second one is late
		{"clock_timestamp() - interval '1 minute'", "1"}, {"clock_timestamp() - interval '5 minutes'", "1"},
	} {
		var at time.Time
		if err := b.sql.QueryRow(t.Context(), "select "+c.at).Scan(&at); err != nil {
			t.Fatal(err)
		}
		if err := site.passed(t.Context(), at, 1); err != nil {
			t.Fatal(err)
		}
		if got := b.text("select floor(extract(epoch from clock_timestamp() - beat) / 60) from ringside.cdc"); got != c.want {
			t.Errorf("%s: the mark is %s minutes old, want %s", c.at, got, c.want)
		}
	}
	if seen, err := site.look(t.Context()); err != nil || !seen.aged || seen.age < time.Minute {
		t.Errorf("the mark is %v old, %v, %v", seen.age, seen.aged, err)
	}
}

// A removed shard's slot would keep its server's log for ever. It goes with the last sidecar that hears of it, and not with one that merely ends.
func TestTheSlotGoesWithItsShard(t *testing.T) {
	t.Parallel()
	b := newBed(t)
	slots := func() string {
		return b.text("select count(*)::text from pg_replication_slots where slot_name = $1::text", SlotName(b.name))
	}
	ending, stop := b.follow(quick(), &sink{})
	b.awaitRole(ending, Active)
	stop()
	if got := slots(); got != "1" {
		t.Fatalf("%s slots after a sidecar has ended", got)
	}

	heard := &sink{}
	late, _ := b.follow(quick(), heard)
	b.awaitRole(late, Active)
	early, _ := b.follow(quick(), &sink{})
	b.awaitRole(early, StandBy)
	if err := early.Apply(nil); err != nil {
		t.Fatal(err)
	}
	b.probe(heard)
	if err := late.Apply(nil); err != nil {
		t.Fatal(err)
	}
	rig.Await(t, "the slot is gone", func() bool { return slots() == "0" })
}

// A managed service may refuse the functions that tell positions in the log, and a database may limit transactions.
func TestFollowedDespiteOddRightsAndLimits(t *testing.T) {
	t.Parallel()
	server := rig.Postgres(t)
	b, admin := ownedBed(t, server, "")
	admin.script("revoke execute on function pg_current_wal_lsn from public")
	admin.script("alter database " + b.name + " set default_transaction_isolation = serializable")
	if server.Version(t) >= 17 {
		admin.script("alter database " + b.name + " set transaction_timeout = '500ms'")
	}
	var s sink
	f, _ := b.follow(quick(), &s)
	b.awaitRole(f, Active)
	const sender = "select active_pid from pg_replication_slots where database = current_database()"
	before := b.text(sender)
	b.script("insert into users select n, repeat('x', 100) from generate_series(1, 60000) n")
	b.probe(&s)
	if after := b.text(sender); after != before || s.distinct() != 60001 {
		t.Errorf("%d rows were handed out, by process %s after %s", s.distinct(), after, before)
	}
}
