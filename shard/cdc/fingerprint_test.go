package cdc

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard/keyspace"
)

const migratedTables = `
create type mood as enum ('sad', 'glad');
create type place as (x int, felt mood[]);
create domain spot as place;
create table visits (id int primary key, at spot);
create table parted (region int, id int, v text, primary key (region, id)) partition by list (region);
create table parted_1 partition of parted for values in (1);
create table parted_2 partition of parted for values in (2);
create view named as select id, name from users;
create function nothing() returns trigger language plpgsql as 'begin return new; end';
create function ringside.own() returns trigger language plpgsql as 'begin return new; end';`

func migratedKeyspaces(t *testing.T) []*keyspace.Keyspace {
	return append(testKeyspaces(t),
		compile(t, keyspace.Spec{Name: "visit", Pattern: "visit:{id:int}", Table: "visits"}),
		compile(t, keyspace.Spec{Name: "named", Pattern: "named:{id:int}", Table: "named"}),
		compile(t, keyspace.Spec{Name: "root", Pattern: "root:{region:int}:{id:int}", Table: "parted", ShardBy: "id"}),
		compile(t, keyspace.Spec{Name: "leaf", Pattern: "leaf:{region:int}:{id:int}", Table: "parted_1", ShardBy: "id"}))
}

func (b *bed) openSite() *site {
	b.t.Helper()
	site, err := openSite(b.t.Context(), Shard{Name: b.name, DSN: b.dsn}, quick().WithDefaults())
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(site.close)
	return site
}

func TestWhatChangesAFingerprint(t *testing.T) {
	t.Parallel()
	b, _ := ownedBed(t, rig.Postgres(t), "")
	b.script(migratedTables)
	site, keyspaces := b.openSite(), migratedKeyspaces(t)
	take := func() fingerprints {
		v, err := site.survey(t.Context(), keyspaces)
		if err != nil {
			t.Fatal(err)
		}
		return v.fingerprints
	}
	before := take()
	for _, c := range [][2]string{
		{"insert into users values (1, 'a', 'b'); analyze users", ""},
		{"create index on users (name); alter table users alter name set default '', add check (id > 0)", ""},
		{"create trigger ringside_guard after update on parted for each row execute function ringside.own()", ""},
		{"create table child (id bigint references users); alter table other add column more int", ""},
		{"alter table users add column active bool default true", "user"},
		{"alter table users alter blob type text using upper(blob)", "user"},
		{"alter table users rename blob to picture", "user"},
		{"alter table users drop picture", "user"},
		{"alter table orders alter id type bigint", "order order2"},
		{"alter table orders replica identity full", "order order2"},
		{"alter table docs drop constraint docs_pkey", "doc"},
		{"create trigger t before update on docs for each row execute function nothing()", "doc"},
		{"alter table docs disable trigger t", "doc"},
		{"alter table docs enable row level security", "doc"},
		{"create policy p on docs using (body <> '')", "doc"},
		{"alter type mood rename value 'sad' to 'blue'", "visit"},
		{"alter type place rename attribute x to y", "visit"},
		{"alter type place add attribute z int", "visit"},
		{"truncate parted_2", "root"},
		{"truncate parted_1", "leaf root"},
		{"alter table parted detach partition parted_2", "root"},
		{"alter table parted attach partition parted_2 for values in (2)", "root"},
		{"create or replace view named as select id, upper(name) as name from users", "named"},
		{"alter table visits rename to former; create table visits (like former including all)", "visit"},
		{"drop table visits", "visit"},
	} {
		b.script(c[0])
		after := take()
		if got := strings.Join(before.differing(after), " "); got != c[1] {
			t.Errorf("%s: changes %q, want %q", c[0], got, c[1])
		}
		before = after
	}
}

// A migration holds its locks for as long as it takes, and the other tables are to be watched meanwhile.
func TestASurveyWaitsForNoMigration(t *testing.T) {
	t.Parallel()
	b, _ := ownedBed(t, rig.Postgres(t), "")
	b.script(migratedTables + "create publication ringside for table users (id), parted")
	b.script("begin; lock table users, orders, docs, visits, parted, named")
	v, err := b.openSite().survey(t.Context(), migratedKeyspaces(t))
	if err != nil {
		t.Fatal(err)
	}
	if got := v.publication.tables[v.relations["users"].oid].columns; !slices.Equal(got, []string{"id"}) {
		t.Errorf("the column list is %q", got)
	}
}

// awaitMigrated waits until exactly these keyspaces have been flushed for their fingerprints, and those are stored.
func (b *bed) awaitMigrated(s *sink, keyspaces []*keyspace.Keyspace, want ...string) {
	b.t.Helper()
	site := b.openSite()
	rig.Await(b.t, fmt.Sprintf("the fingerprints of %q are stored", want), func() bool {
		v, err := site.survey(context.Background(), keyspaces)
		if err != nil {
			b.t.Fatal(err)
		}
		stored, err := site.storedFingerprints(context.Background())
		return err == nil && len(stored.differing(v.fingerprints)) == 0
	})
	if got := s.migrated(); !slices.Equal(got, want) {
		b.t.Errorf("flushed %q, want %q", got, want)
	}
}

func TestMigrationsAreFlushed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		replication, noLog bool
		role               Role
	}{
		"followed": {true, false, Active}, "without the right to replicate": {false, false, Off}, "without a log": {true, true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := bedAt(t, rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{Replication: c.replication}).DSN)
			cfg := quick()
			cfg.Keyspaces, cfg.NoLog = testKeyspaces(t), c.noLog
			var s sink
			f, stop := b.follow(cfg, &s)
			if c.role != "" {
				b.awaitRole(f, c.role)
			}
			b.awaitMigrated(&s, cfg.Keyspaces)
			b.script("alter table orders add column paid bool default true")
			b.awaitMigrated(&s, cfg.Keyspaces, "order", "order2")
			stop()
			b.script("alter table users alter id type numeric")
			b.follow(cfg, &s)
			b.awaitMigrated(&s, cfg.Keyspaces, "user")
			want := map[bool]string{true: "1", false: "0"}[c.role == Active]
			if got := b.text("select count(*) from pg_publication"); got != want {
				t.Errorf("%s publications, want %s", got, want)
			}
		})
	}
}

func TestAKeyspaceOnAPartitionAndOneOnItsRoot(t *testing.T) {
	t.Parallel()
	b, _ := ownedBed(t, rig.Postgres(t), "")
	b.script(migratedTables + "insert into parted values (1, 10)")
	cfg := quick()
	cfg.Keyspaces = migratedKeyspaces(t)
	var s sink
	f, _ := b.follow(cfg, &s)
	b.awaitRole(f, Active)
	for _, sql := range []string{"update parted set v = 'x'", "update parted_1 set v = 'y'", "delete from parted_1"} {
		b.script(sql)
		b.probe(&s)
		if got, want := s.taken(), []string{"leaf:1:10 10", "root:1:10 10"}; !slices.Equal(got, want) {
			t.Errorf("%s: handed out %q, want %q", sql, got, want)
		}
	}
}

// A standby that is promoted may lack the last commits, also where the log is not followed.
func TestAPromotionIsFlushedWithoutALogicalLog(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	server := rig.OwnPostgres(t, map[string]string{"wal_level": "replica"})
	b, admin := ownedBed(t, server, "")
	// Aurora raises an error in such functions while wal_level is not logical.
	admin.script("revoke execute on function pg_wal_lsn_diff from public")
	standby := server.Standby(t)
	both := withStandby(b, server, standby)
	var s sink
	f, _ := both.follow(quick(), &s)
	if state := b.awaitRole(f, Off); !strings.Contains(state.Reason, "wal_level") {
		t.Errorf("%+v", state)
	}
	promoted := admin.on(server, standby)
	rig.Await(t, "the standby has the fingerprints", func() bool {
		return promoted.text("select count(*) from ringside.fingerprint") == "5"
	})
	if err := server.Kill(); err != nil {
		t.Fatal(err)
	}
	promoted.exec("select pg_promote()")
	b.on(server, standby).awaitMigrated(&s, testKeyspaces(t), "")
	b.awaitRole(f, Off)
}

func address(s *realpg.Server) string { return fmt.Sprint("127.0.0.1:", s.Port()) }

// withStandby is the bed with a DSN that names both servers.
func withStandby(b *bed, primary, standby *realpg.Server) *bed {
	both := *b
	both.dsn = strings.Replace(b.dsn, address(primary), address(primary)+","+address(standby), 1)
	return &both
}

// on is the bed's database on a copy of its server.
func (b *bed) on(from, to *realpg.Server) *bed {
	there := &bed{t: b.t, name: b.name, dsn: strings.Replace(b.dsn, address(from), address(to), 1)}
	there.sql = there.connect()
	return there
}

// What the holder of the lease costs the shard each Config.Check.
func BenchmarkSurvey(b *testing.B) {
	for _, partitions := range []int{0, 500} {
		b.Run(fmt.Sprint(partitions, " partitions"), func(b *testing.B) {
			bed := newBed(b)
			bed.script("create table parted (id int primary key, v text) partition by list (id)")
			for i := range partitions {
				bed.script(fmt.Sprintf("create table parted_%d partition of parted for values in (%[1]d)", i))
			}
			site := bed.openSite()
			keyspaces := append(testKeyspaces(b), compile(b, keyspace.Spec{Name: "p", Pattern: "p:{id:int}", Table: "parted"}))
			for b.Loop() {
				if _, err := site.survey(b.Context(), keyspaces); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
