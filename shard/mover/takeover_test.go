package mover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
	"ringside/shard/origin"
)

// Invariant I13: the server keeps no trace of a disconnected standby without a slot.
func TestTheNextDriverWaitsForAStandbyThatItHasNeverSeen(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	shared, server := rig.Postgres(t), rig.OwnPostgres(t, map[string]string{"wal_sender_timeout": "0"})
	r := fixtureAt(t, 20, shared.Database(t), server.DSN(), shared.Database(t))
	pair := server.Pair(t, realpg.Asynchronous)
	m := r.mover("a", nil)
	during := r.pauseAfter(m, shard.MoveClose)
	stop := r.start(m)
	id := r.request("s1", "s2", vnodesOfCounters(1, 10), 1)
	during(pair.Stall)
	r.awaitReason(id, "bytes behind")
	stop()
	r.exec("s2", `select pg_terminate_backend(pid, 10000) from pg_stat_replication`)
	r.start(r.mover("b", nil))
	r.awaitReason(id, "of shard s2 is disconnected")
	r.wantCounters("s1", "20")
	pair.Resume()
	r.wantDone(id)
}

// Invariant I6, when a failover of the catalog brings the former map back in a later epoch.
func TestNoViewIsReleasedToAMapThatHasGoneBack(t *testing.T) {
	t.Parallel()
	r := newFixture(t, 20)
	former, m, lost := r.now().Owners, r.mover("a", nil), false
	m.after = func(step shard.MoveStep) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if step == shard.MovePublish && !lost {
			r.ring.Owners, r.ring.Epoch, lost = former, r.ring.Epoch+1, true
		}
		if step == shard.MoveRelease && slices.Equal(r.ring.Owners, former) && !t.Failed() {
			t.Error("a view is released while sidecars route by the former map")
		}
		return nil
	}
	r.start(m)
	r.wantDone(r.request("s1", "s2", vnodesOfCounters(1, 10), 1))
	r.check()
}

// Promise P4, where more parts are open than a driver has places, and the last of them holds the views.
func TestTheNextDriverResumesThePartThatHoldsTheViews(t *testing.T) {
	t.Parallel()
	const parts = partsAtOnce + 1
	r := newFixture(t, 20)
	locker := rig.Connect(t, r.dsn["s1"])
	_, err := locker.Exec(t.Context(), `begin; select from counters for key share`) // each part is set aside
	rig.Must(t, err)

	var commits atomic.Int32
	m := r.mover("a", nil)
	m.after = func(step shard.MoveStep) error {
		if step == shard.MoveCommit {
			commits.Add(1)
		}
		if commits.Load() == parts {
			return errors.New("killed")
		}
		return nil
	}
	stop := r.start(m)
	id := r.request("s1", "s2", vnodesOfCounters(1, parts), parts)
	rig.Await(t, "the last part is committed", func() bool { return commits.Load() == parts })
	stop()
	if r.text("s1", `select cutover::text from ringside.view`) == "<null>" {
		t.Fatal("no part holds the source's view")
	}

	r.mu.Lock()
	r.ring.Epoch++ // as a flush does
	r.mu.Unlock()
	_, err = locker.Exec(t.Context(), `rollback`)
	rig.Must(t, err)
	r.start(r.mover("b", nil))
	for _, p := range r.await(id) {
		if p.State != catalog.PartDone {
			t.Errorf("part %d is %s: %+v", p.ID, p.State, p.Progress)
		}
	}
	r.check()
}

// Promise P11, where a driver stops without the part's row, by which the next driver would notice its session.
func TestAStoppedDriverOfAMoveLosesItsLocks(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 1)
	dsn := r.mover("a", nil).deps.DSN
	open := func(token uint64) *side {
		s := &side{shard: "s1", part: 1, token: token, access: access{dsn: dsn}}
		t.Cleanup(s.close)
		if err := s.claim(t.Context()); err != nil {
			t.Fatal(err)
		}
		return s
	}
	wantFree := func(lock string) {
		if _, err := r.sql["s1"].Exec(t.Context(), `set lock_timeout = '10s'; `+lock); err != nil {
			t.Errorf("%s: %v", lock, err)
		}
	}
	// No timer of the server ends a statement whose output is not read.
	open(1).conn.PgConn().Exec(context.Background(), `copy (select generate_series(1, 1e9) from counters) to stdout`)
	rig.Await(r.t, "the server waits for the driver", func() bool {
		return r.text("s1", `select count(*)::text from pg_stat_activity
where datname = current_database() and wait_event = 'ClientWrite' and now() - query_start > '1s'`) == "1"
	})
	next := open(2)
	wantFree(`lock counters`)
	err := next.exclusively(t.Context(), func(context.Context, pgx.Tx) error {
		wantFree(fmt.Sprintf(`select pg_advisory_xact_lock_shared(%d, 0)`, origin.LockGlobal))
		return nil
	})
	if err == nil {
		t.Error("the transaction has committed")
	}
}
