package mover

import (
	"context"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
)

// repair wants a fault to be shown before, and none after.
func (r *fixture) repair(m *Mover, fault string) {
	r.t.Helper()
	shown := func() string {
		var faults []string
		rig.Await(r.t, "the shards answer", func() bool {
			var err error
			faults, err = m.OwnershipFaults(r.t.Context(), r.fleet)
			return err == nil
		})
		return strings.Join(faults, "; ")
	}
	if got := shown(); !strings.Contains(got, fault) {
		r.t.Fatalf("the faults are %q, want %q", got, fault)
	}
	flushed := false
	if done, err := m.Repair(r.t.Context(), func(context.Context) error { flushed = true; return nil }); err != nil {
		r.t.Fatal(done, err)
	}
	if got := shown(); got != "" || !flushed {
		r.t.Fatalf("after the repair: %q; flushed: %t", got, flushed)
	}
}

// asMover changes rows past the guard.
func (r *fixture) asMover(name, sql string) {
	r.t.Helper()
	r.exec(name, `set local ringside.mover = 'on'; `+sql)
}

// Promise P4: the destination fails over to an asynchronous standby that lacks the commit.
func TestRepairAfterALostCommit(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	shared, server := rig.Postgres(t), rig.OwnPostgres(t, map[string]string{"wal_sender_timeout": "0"})
	r := fixtureAt(t, 30, shared.Database(t), server.DSN(), shared.Database(t))
	for _, c := range []struct {
		part          catalog.NewPart
		client, clean string // on the source, before the cut-over and after it
	}{
		{part: catalog.NewPart{Vnodes: vnodesOfCounters(1, 10)}, client: `delete from counters where id = 1`},
		{part: catalog.NewPart{Vnodes: vnodesOfCounters(11, 11), Key: "11"}},
		// As if the driver had not known of the standby, and had begun to delete.
		{part: catalog.NewPart{Vnodes: vnodesOfCounters(21, 30)}, client: `update counters set n = 1 where id = 21`,
			clean: `update ringside.part set copying = null; delete from counters where id > 25`},
	} {
		pair := server.Pair(t, realpg.Asynchronous)
		m := r.mover("a", nil)
		during := r.pauseAfter(m, shard.MoveHold)
		stop := r.start(m)
		c.part.From, c.part.To = "s1", "s2"
		id, err := r.journal.CreateMove(t.Context(), []catalog.NewPart{c.part})
		if err != nil {
			t.Fatal(err)
		}
		const rows = `select string_agg(id || '=' || n, ' ' order by id) from counters`
		var want string
		during(func() {
			pair.Stall()
			r.exec("s1", c.client)
			want = r.text("s1", rows)
		})
		rig.Await(r.t, "the source waits to delete", func() bool { return r.status(id).Step == "clean" })
		r.asMover("s1", c.clean)
		pair.Failover()
		r.sql["s2"] = rig.Connect(t, r.dsn["s2"])
		r.awaitReason(id, "move verify --repair")
		r.repair(m, `shard s1 says "moved", shard s2 says "incoming"`)
		if p := r.await(id)[0]; p.State != catalog.PartCancelled {
			t.Errorf("%s: %+v", p.State, p.Progress)
		}
		stop()
		if got := r.text("s1", rows); got != want {
			t.Errorf("the source has %s, want %s", got, want)
		}
		r.check()
	}
}

// Promise P4 after one server was restored to an earlier time.
func TestRepairWithoutAMove(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newFixture(t, 10)
	m := r.mover("a", nil)
	r.start(m)
	old := r.now()
	r.wantDone(r.request("s1", "s2", vnodesOfCounters(1, 4), 1))
	r.moveKey(m, "5", "s2")
	want := r.digest("counters")

	r.exec("s2", `delete from ringside.owner; delete from ringside.override`)
	r.repair(m, "1 shard keys of shard s2 are owned by no shard; 4 vnodes of shard s2 are owned by no shard")

	r.mu.Lock()
	r.ring.Owners, r.ring.Overrides = old.Owners, old.Overrides
	r.mu.Unlock()
	r.repair(m, "4 vnodes of shard s1 are owned by shard s2")

	r.exec("s1", `update ringside.owner set state = 'owned' where state = 'moved'; delete from ringside.override;
insert into counters (id) values (1)`)
	r.repair(m, "4 vnodes of shard s2 are owned by shard s1 and shard s2")
	r.wantCounters("s1", "6") // the second owner's row is the operator's to judge
	r.asMover("s1", `delete from counters where id = 1`)
	if got := r.digest("counters"); got != want {
		t.Errorf("the rows are %s, want %s", got, want)
	}

	// Only the former source has a row, and no shard has any of the other vnodes.
	r.asMover("s2", `delete from ringside.owner; delete from counters where id <= 4`)
	r.asMover("s1", `insert into counters (id) values (2)`)
	r.repair(m, "4 vnodes of shard s2 are owned by no shard")
	r.wantCounters("s1", "6")
	r.check()
}

// The journal loses a part that the shards have begun.
func TestRepairOfAForgottenPart(t *testing.T) {
	t.Parallel()
	r := newFixture(t, 10)
	m := r.mover("a", nil)
	m.after = func(step shard.MoveStep) error {
		if step == shard.MoveClose {
			return errCrash
		}
		return nil
	}
	r.request("s1", "s2", vnodesOfCounters(1, 4), 1)
	if err := m.attend(t.Context()); err != nil {
		t.Fatal(err)
	}
	if done, err := m.Repair(t.Context(), nil); err != nil || len(done) > 0 {
		t.Fatalf("a part that another driver can end was repaired: %q, %v", done, err)
	}
	if _, err := rig.Connect(t, r.catalog).Exec(t.Context(), `delete from ringside.move_part`); err != nil {
		t.Fatal(err)
	}
	r.repair(m, `shard s1 says "closed"`)
	r.wantCounters("s1", "10")
	r.check()
}
