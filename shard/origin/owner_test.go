package origin

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// These tests guard promise P9: the database of another cluster is not used.

var errNotOurs = errors.New("not ours")

// ownerFleet is a fleet that owns the databases whose topology is the given text. It runs no pollers yet.
func ownerFleet(t *testing.T, topology, dsn string, replicas ...string) *Fleet {
	t.Helper()
	f := New(patient(Config{}), nil, slog.New(slog.NewTextHandler(t.Output(), nil)))
	t.Cleanup(f.Close)
	f.GuardOwner(func(got []byte) error {
		if string(got) != topology {
			return fmt.Errorf("%s is %w", got, errNotOurs)
		}
		return nil
	})
	if err := f.Apply([]ShardConfig{{Name: "s1", DSN: dsn, MaxConnections: 9, Replicas: replicas}}); err != nil {
		t.Fatal(err)
	}
	return f
}

func wantForeign(t *testing.T, what string, err error) {
	t.Helper()
	foreign, ok := errors.AsType[*ForeignShardError](err)
	if _, down := errors.AsType[*shard.DownError](err); !ok || !down || foreign.Shard != "s1" || !errors.Is(err, errNotOurs) {
		t.Errorf("%s: %v", what, err)
	}
}

// advisoryLocks counts the advisory locks of a class in the fixture's database.
func (f *fixture) advisoryLocks(class int64, granted bool) string {
	return f.text(`select count(*)::text from pg_locks where locktype = 'advisory' and classid::bigint = $1 and granted = $2
and database = (select oid from pg_database where datname = current_database())`, class, granted)
}

func blankFixture(t *testing.T) *fixture {
	dsn := rig.Postgres(t).Database(t)
	return &fixture{t: t, dsn: dsn, sql: rig.Connect(t, dsn)}
}

func TestForeignShardIsNotUsed(t *testing.T) {
	t.Parallel()
	theirs := newFixture(t, Config{}, usersTable)
	theirs.exec(`update ringside.schema_version set version = version - 1`) // Install would upgrade it
	// With every seat taken, a session that asked for one first would be told so.
	theirs.exec(`select pg_advisory_lock($1, n) from generate_series(1, 9) n`, int32(LockSeat))
	f, ks := ownerFleet(t, "ours", theirs.dsn), users(t)
	k := key(t, ks, "user:1")

	wantForeign(t, "Install", f.Install(t.Context(), "s1", at, []byte("ours"), allVnodes()))
	_, _, err := f.Load(t.Context(), "s1", ks, []keyspace.Key{k})
	wantForeign(t, "Load", err)
	_, err = f.Write(t.Context(), "s1", at, upsert(t, k, `{"name":"x"}`), nil)
	wantForeign(t, "Write", err)
	_, err = f.Advance(t.Context(), "s1", shard.View{Epoch: 8, Phase: shard.Done}, []byte("ours"))
	wantForeign(t, "Advance", err)
	runFleet(t, f)
	rig.Await(t, "the shard is down", func() bool { return f.Down("s1") != nil })
	wantForeign(t, "Down", f.Down("s1"))
	const want = "shard s1: its database belongs to another cluster: topology 7 is not ours"
	if s := f.Pools()[0]; s.LastError != want || s.Diagnosis != Down {
		t.Errorf("%+v", s)
	}
	got := theirs.text(`select concat_ws(' ', epoch, (select count(*) from users),
(select max(version) from ringside.schema_version)) from ringside.view`)
	if got != fmt.Sprint("7 0 ", schemaVersion-1) {
		t.Errorf("epoch, rows and schema version are %s", got)
	}

	theirs.exec(`select pg_advisory_unlock_all()`)
	theirs.exec(`update ringside.view set topology = 'ours'`)
	rig.Await(t, "the shard is back", func() bool { return f.Down("s1") == nil })
	if _, err := f.Write(t.Context(), "s1", at, upsert(t, k, `{"name":"x"}`), nil); err != nil {
		t.Error(err)
	}
}

func TestTwoClustersRaceForABlankDatabase(t *testing.T) {
	t.Parallel()
	db := blankFixture(t)
	db.exec(`select pg_advisory_lock($1, 0)`, int32(LockSchema))
	names := []string{"one", "two"}
	results := map[string]chan error{}
	for _, name := range names {
		f, result := ownerFleet(t, name, db.dsn), make(chan error, 1)
		results[name] = result
		go func() { result <- f.Install(t.Context(), "s1", at, []byte(name), nil) }()
	}
	rig.Await(t, "both wait inside their transactions", func() bool { return db.advisoryLocks(LockSchema, false) == "2" })
	db.exec(`select pg_advisory_unlock_all()`)
	errs := map[string]error{"one": <-results["one"], "two": <-results["two"]}
	winner := db.text(`select convert_from(topology, 'UTF8') from ringside.view`)
	for name, err := range errs {
		if name != winner {
			wantForeign(t, "the loser", err)
		} else if err != nil {
			t.Errorf("the winner: %v", err)
		}
	}
}

func TestSessionsOfABlankDatabaseAreCheckedAgain(t *testing.T) {
	t.Parallel()
	db := blankFixture(t)
	db.exec(usersTable)
	polling, idle := ownerFleet(t, "ours", db.dsn), ownerFleet(t, "ours", db.dsn)
	runFleet(t, polling)
	rig.Await(t, "the poller has a session", func() bool { return strings.Contains(polling.Pools()[0].LastError, "set up") })
	if err := idle.CheckTable(t.Context(), "s1", users(t)); err != nil {
		t.Fatal(err)
	}
	theirs := ownerFleet(t, "theirs", db.dsn)
	if err := theirs.Install(t.Context(), "s1", at, []byte("theirs"), nil); err != nil {
		t.Fatal(err)
	}
	theirs.Close()

	_, err := idle.Advance(t.Context(), "s1", shard.View{Epoch: 8, Phase: shard.Done}, []byte("ours"))
	wantForeign(t, "Advance", err)
	rig.Await(t, "the shard is down", func() bool { return polling.Down("s1") != nil })
	if v, _ := polling.Confirmation("s1").View(); v != (shard.View{}) {
		t.Errorf("the other cluster's view %v was heard", v)
	}
	rig.Await(t, "no seat is held", func() bool { return db.advisoryLocks(LockSeat, true) == "0" })
}

func TestForeignReplicaIsNotUsed(t *testing.T) {
	t.Parallel()
	server := rig.OwnPostgres(t, nil)
	fixtureAt(t, server.DSN(), Config{})
	f := ownerFleet(t, "ours", rig.Postgres(t).Database(t), server.Standby(t).DSN())
	if err := f.Install(t.Context(), "s1", at, []byte("ours"), nil); err != nil {
		t.Fatal(err)
	}
	runFleet(t, f)
	rig.Await(t, "the replica is refused", func() bool {
		return strings.Contains(f.Pools()[0].Replicas[0].Fault, "another cluster")
	})
	if err := f.Down("s1"); err != nil {
		t.Error(err)
	}
}

func TestReadTopology(t *testing.T) {
	t.Parallel()
	db := blankFixture(t)
	read := func(when, want string) {
		t.Helper()
		got, err := ReadTopology(t.Context(), db.dsn+"&pool_max_conns=7")
		if err != nil || string(got) != want || want == "" && got != nil {
			t.Errorf("%s: %q, %v", when, got, err)
		}
	}
	read("blank", "")
	db.exec(`create schema ringside`)
	read("with the schema alone", "")
	fixtureAt(t, db.dsn, Config{})
	read("installed", "topology 7")
	db.exec(`update ringside.view set topology = null`)
	read("without a copy", "")
	db.exec(`delete from ringside.view`)
	read("without a view", "")
	if _, err := ReadTopology(t.Context(), "postgres://u:secret@%zz/"); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("a broken dsn: %v", err)
	}
}
