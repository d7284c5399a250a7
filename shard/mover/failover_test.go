package mover

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
)

// pauseAfter makes the driver wait after its first step of a kind. during runs a function in that pause.
func (r *fixture) pauseAfter(m *Mover, step shard.MoveStep) (during func(func())) {
	reached, resume := make(chan struct{}), make(chan struct{})
	var once sync.Once
	m.after = func(made shard.MoveStep) error {
		if made == step {
			once.Do(func() {
				close(reached)
				select {
				case <-resume:
				case <-r.t.Context().Done():
				}
			})
		}
		return nil
	}
	return func(do func()) {
		r.t.Helper()
		defer close(resume)
		rig.Await(r.t, "the step "+step.String(), func() bool {
			select {
			case <-reached:
				return true
			default:
				return false
			}
		})
		do()
	}
}

// vnodesOfCounters returns those of the counters first to last.
func vnodesOfCounters(first, last int) (vnodes []uint16) {
	for id := first; id <= last; id++ {
		vnodes = append(vnodes, vnodeOf(itoa(id)))
	}
	slices.Sort(vnodes)
	return slices.Compact(vnodes)
}

func (r *fixture) wantCounters(name, want string) {
	r.t.Helper()
	if got := r.text(name, `select count(*)::text from counters`); got != want {
		r.t.Fatalf("shard %s has %s rows, want %s", name, got, want)
	}
}

func (r *fixture) wantDone(id int64) catalog.Part {
	r.t.Helper()
	p := r.await(id)[0]
	if p.State != catalog.PartDone {
		r.t.Fatalf("%s: %+v", p.State, p.Progress)
	}
	return p
}

// Invariant I13, for each way in which an asynchronous standby can be behind.
func TestTheSourceKeepsItsRowsUntilTheStandbysHaveThem(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	shared, server := rig.Postgres(t), rig.OwnPostgres(t, map[string]string{"wal_sender_timeout": "0"})
	db := server.OwnedDatabase(t, realpg.OwnedOptions{})
	r := plainFixture{fixtureAt(t, 20, shared.Database(t), db.DSN, shared.Database(t)), map[string]realpg.Owned{"s2": db}}
	r.asSuperuser("s2", `grant pg_monitor to `+db.Owner)
	pair := server.Pair(t, realpg.Asynchronous)
	m := r.mover("a", nil)
	during := r.pauseAfter(m, shard.MoveClose)
	r.start(m)
	id := r.request("s1", "s2", vnodesOfCounters(1, 10), 1)
	during(pair.Stall)
	r.awaitReason(id, "bytes behind")
	r.asSuperuser("s2", `revoke pg_monitor from `+db.Owner)
	r.awaitReason(id, "grant pg_monitor")
	r.asSuperuser("s2", `select pg_terminate_backend(pid) from pg_stat_replication`)
	r.awaitReason(id, "of shard s2 is disconnected")
	r.wantCounters("s1", "20")
	r.asSuperuser("s2", `grant pg_monitor to `+db.Owner)
	pair.Resume()
	r.wantDone(id)
	r.wantCounters("s1", "10")

	// A standby that the driver has never seen is known by its slot.
	r.asSuperuser("s2", `select pg_create_physical_replication_slot('away', true)`)
	id = r.request("s1", "s2", vnodesOfCounters(11, 11), 1)
	r.awaitReason(id, "select pg_drop_replication_slot('away')")
	r.asSuperuser("s2", `select pg_drop_replication_slot('away')`)
	r.wantDone(id)
	r.check()
}

// Invariant I13 for the shard map.
func TestTheSourceKeepsItsRowsUntilTheMapIsDurable(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	shared, journal := rig.Postgres(t), rig.OwnPostgres(t, map[string]string{"wal_sender_timeout": "0"})
	r := fixtureAt(t, 20, shared.Database(t), shared.Database(t), journal.DSN())
	ofJournal := journal.Pair(t, realpg.Asynchronous)
	m := r.mover("a", nil)
	during := r.pauseAfter(m, shard.MoveGive)
	r.start(m)
	id := r.request("s1", "s2", vnodesOfCounters(1, 10), 1)
	during(ofJournal.Stall)
	r.awaitReason(id, "of the catalog is")
	r.wantCounters("s1", "20")
	ofJournal.Resume()
	r.wantDone(id)
}

// Invariant I13 for the changes of tables.
func TestChangesOfTablesWaitForStandbys(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	shared, server := rig.Postgres(t), rig.OwnPostgres(t, map[string]string{"wal_sender_timeout": "0"})
	r := fixtureAt(t, 0, shared.Database(t), server.DSN(), shared.Database(t),
		`create table notes (id bigint primary key)`, `create table colors (id bigint primary key)`)
	r.exec("s1", `insert into notes select generate_series(1, 20); insert into colors values (1)`)
	m := r.mover("a", nil)
	r.start(m)
	r.wantDone(r.request("s1", "s2", vnodesOfCounters(1, 10), 1))
	pair := server.Pair(t, realpg.Asynchronous)
	w, err := m.BeginTableWork(t.Context(), TableChange{Table: "public.notes", Column: "id", Home: "s1", Begun: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close(t.Context())
	prepare := func(ctx context.Context) error { _, err := w.Prepare(ctx); return err }
	replicate := func(ctx context.Context) error { return w.Replicate(ctx, []string{"public.colors"}) }
	for i, step := range []func(context.Context) error{replicate, prepare, w.Copy, w.Commit, w.Clean} {
		pair.Stall()
		ended := make(chan error, 1)
		go func() { ended <- step(t.Context()) }()
		rig.Await(r.t, "the step ends or waits", func() bool {
			stall, _ := m.Stall()
			return len(ended) > 0 || strings.Contains(stall.Why, "of shard s2 is")
		})
		if left := r.text("s1", `select count(*)::text from notes`); len(ended) > 0 || left != "20" {
			t.Errorf("step %d has not waited; the home shard has %s rows", i, left)
		}
		pair.Resume()
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
	}
	r.check()
}

// Invariant I13: a commit can succeed without its synchronous standby, if the wait for that is cancelled.
func TestAnUnconfirmedCommitIsNotPublished(t *testing.T) {
	t.Parallel()
	shared, server := rig.Postgres(t), rig.OwnPostgres(t, nil)
	r := fixtureAt(t, 20, shared.Database(t), server.DSN(), shared.Database(t))
	pair := server.Pair(t, realpg.Synchronous)
	m := r.mover("a", nil)
	during := r.pauseAfter(m, shard.MoveClose)
	r.start(m)
	id := r.request("s1", "s2", vnodesOfCounters(1, 10), 1)
	during(pair.Stall)
	for range 3 {
		rig.Await(r.t, "the driver waits for the standby", func() bool {
			return r.text("s2", `select count(pg_cancel_backend(pid))::text from pg_stat_activity
where wait_event = 'SyncRep' and application_name like 'ringside mover%'`) != "0"
		})
	}
	if got := r.text("s1", `select state from ringside.part`); got != "closed" {
		t.Fatalf("the source is %s", got)
	}
	pair.Failover()
	r.sql["s2"] = rig.Connect(t, r.dsn["s2"])
	r.wantDone(id)
	r.wantCounters("s2", "10")
	r.check()
}

// Promise P4: a standby of the source that does not know of the cut-over would be a second owner. The role sees this
// standby's position only by its slot.
func TestNoCommitBeforeTheSourcesStandbyIsClosed(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	server := rig.OwnPostgres(t, map[string]string{"wal_sender_timeout": "0", "primary_slot_name": "second"})
	r := plainFixtureOn(t, server, 20)
	r.asSuperuser("s1", `select pg_create_physical_replication_slot('second', true)`)
	pair := server.Pair(t, realpg.Asynchronous)
	m := r.mover("a", func(c *Config) { c.Block = time.Second })
	during := r.pauseAfter(m, shard.MoveHold)
	r.start(m)
	id := r.request("s1", "s2", vnodesOfCounters(1, 10), 1)
	during(pair.Stall)
	r.awaitReason(id, "bytes behind")
	if got := r.text("s2", `select state from ringside.part`); got != "incoming" {
		t.Fatalf("the destination is %s", got)
	}
	pair.Failover()
	r.sql["s1"] = rig.Connect(t, r.dsn["s1"])
	r.wantDone(id)
	r.check()
}
