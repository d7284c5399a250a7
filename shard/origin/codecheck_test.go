package origin

import (
	"testing"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/shard/keyspace"
)

// judgingLayout is that of a shard other than the home shard.
type judgingLayout struct{}

func (judgingLayout) HasSeveralShards() bool                { return true }
func (judgingLayout) JudgesCode(string) (judges, home bool) { return true, false }

// newCodeFixture returns a shard that lacks some rows, and the keyspace of a table whose writes need a code check.
func newCodeFixture(t *testing.T, cfg Config) (*fixture, *keyspace.Keyspace) {
	t.Helper()
	cfg.Layout = judgingLayout{}
	f := newFixture(t, cfg, `create type mood as enum ('calm')`, `create table things (id int primary key, mood mood)`)
	f.setOwner(0, "frozen")
	return f, compile(t, keyspace.Spec{Name: "thing", Pattern: "thing:{id:int}", Table: "things", ShardBy: "id"})
}

func TestCheckTableOutlastsAReadingThatIsSlowerThanALoad(t *testing.T) {
	t.Parallel()
	f, things := newCodeFixture(t, Config{LoadTimeout: 10 * time.Second, LockTimeout: rig.Limit, AdminTimeout: rig.Limit})
	// The reading begins with ringside.owner, which now waits for a lock of the test.
	f.exec("alter table ringside.owner rename to owner_rows")
	f.exec(`create view ringside.owner as select * from ringside.owner_rows
		where (select pg_advisory_xact_lock_shared(1) is not null)`)
	f.exec("select pg_advisory_lock(1)")

	checked := make(chan error, 1)
	go func() { checked <- f.CheckTable(t.Context(), "s1", things) }()
	const isLate = `select exists (select from pg_stat_activity where datname = current_database()
		and wait_event_type = 'Lock' and clock_timestamp() - query_start > $1::interval)::text`
	rig.Await(t, "the reading has taken longer than a load may", func() bool {
		return len(checked) > 0 || f.text(isLate, f.cfg.loadLimit()+time.Second) == "true"
	})
	if len(checked) > 0 {
		t.Fatalf("the check has ended before its reading: %v", <-checked)
	}
	f.exec("select pg_advisory_unlock(1)")
	rig.Must(t, <-checked)
}

func TestAfterAMigrationAWriteReadsNoBuiltInObjects(t *testing.T) {
	t.Parallel()
	f, things := newCodeFixture(t, Config{})
	rig.Must(t, f.CheckTable(t.Context(), "s1", things))
	f.exec("alter table things add note text")

	rig.Must(t, f.CheckTable(t.Context(), "s1", things))

	const sessions = `select count(*)::text from pg_stat_activity where datname = current_database()
		and query <> '' and $1 ^@ query`
	if f.text(sessions, pgcatalog.RoutingChangesSQL) != "1" {
		t.Error("the reading has not ended with RoutingChangesSQL")
	}
}
