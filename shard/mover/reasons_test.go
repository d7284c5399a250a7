package mover

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/catalog"
)

// awaitReason waits until the status of a move has a text.
func (r *fixture) awaitReason(id int64, want string) {
	r.t.Helper()
	rig.Eventually(r.t, func() error {
		p := r.status(id)
		if strings.Contains(p.Why, want) {
			return nil
		}
		err := fmt.Errorf("%s: %+v, want the reason %q", p.State, p.Progress, want)
		if p.State.Ended() {
			r.t.Fatal(err)
		}
		return err
	})
}

func TestEachObstacleOfAViewHasItsOwnReason(t *testing.T) {
	for want, f := range map[string]viewFacts{
		"cut-over of part 4":                        {Epoch: 7, Done: true, Cutover: 4},
		"at epoch 6, has not settled":               {Epoch: 6, Done: true},
		"owes a flush of keyspace item (it is new)": {Epoch: 7, Done: true, FlushDue: []string{"item"}, FlushWhy: "it is new"},
		"pg_drop_replication_slot('slot')":          {Epoch: 7, Done: true, Slot: "slot", Unread: true},
		"by sidecar a2":                             {Epoch: 7, Done: true, Slot: "slot", Unread: true, SlotActive: true, Follower: "a2"},
	} {
		if got := f.obstacle("s2", 7, true, true); !strings.Contains(got, want) || !strings.Contains(got, "shard s2") {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// A move that waits for a lock, a flush or a view names the shard, and the process if there is one.
func TestWaitsNameTheirCause(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	r := newPlainFixture(t, 300)
	other := rig.Connect(t, r.dsn["s2"])
	m := r.mover("a", nil)
	m.after, _ = once(func(step shard.MoveStep) (err error) {
		switch step {
		case shard.MoveCapture:
			_, err = other.Exec(t.Context(), `begin; lock table counters in share mode`)
		case shard.MoveCommit:
			r.unkept.Store(true)
		}
		return err
	})
	r.exec("s2", `update ringside.cdc set flush_due = '{item}', flush_why = 'it is new'`)
	r.start(m)
	id := r.request("s1", "s2", some(), 1)
	pid := itoa(int(other.PgConn().PID()))
	r.awaitReason(id, "on shard s2 is in the way (process "+pid)
	r.awaitReason(id, "pg_terminate_backend("+pid+")")
	if _, err := other.Exec(t.Context(), `commit`); err != nil {
		t.Fatal(err)
	}
	r.awaitReason(id, "shard s2 owes a flush of keyspace item (it is new)")
	r.exec("s2", `update ringside.cdc set flush_due = '{}'`)
	r.awaitReason(id, "shard s1, at epoch 7, has not settled at the topology's epoch 8")
	r.unkept.Store(false)
	if p := r.await(id)[0]; p.State != catalog.PartDone || p.Why != "" {
		t.Errorf("%s: %+v", p.State, p.Progress)
	}
}

// A standby that replays late holds no move up, one that receives nothing is named, and a server need not tell the
// position of its log.
func TestStandbys(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	primary := rig.OwnPostgres(t, map[string]string{"recovery_min_apply_delay": "1h", "wal_sender_timeout": "0"})
	r := plainFixtureOn(t, primary, 300)
	r.asSuperuser("s1", `grant pg_monitor to `+r.db["s1"].Owner)
	standby := primary.Standby(t)
	rig.Await(r.t, "the standby streams", func() bool {
		return r.text("s1", `select count(*)::text from pg_stat_replication where state = 'streaming' and replay_lsn is not null`) == "1"
	})
	m := r.mover("a", func(c *Config) { c.Block = 2 * time.Second })
	m.deps.MaxWALRate = func(string) int64 { return 1 << 30 }
	r.start(m)
	if err := standby.Pause(); err != nil {
		t.Fatal(err)
	}
	resume := sync.OnceValue(standby.Resume)
	defer resume() // else it could not be stopped
	id := r.request("s1", "s2", every(64), 1)
	r.awaitReason(id, "standby walreceiver (127.0.0.1, process ")
	if err := resume(); err != nil {
		t.Fatal(err)
	}
	if p := r.await(id)[0]; p.State != catalog.PartDone {
		t.Fatalf("%s: %+v", p.State, p.Progress)
	}
	for name := range r.db {
		r.asSuperuser(name, `revoke execute on function pg_current_wal_lsn, pg_current_wal_insert_lsn, pg_current_wal_flush_lsn from public`)
	}
	r.moveVnodes(m, "s1", "s2", vnodeOf("1")|1, vnodeOf("2")|1, vnodeOf("3")|1)
	r.check()
}

func TestExplain(t *testing.T) {
	parts := func() []catalog.Part {
		return []catalog.Part{
			{Move: 2, State: catalog.PartWaiting}, {Move: 1, State: catalog.PartDone},
			{Move: 1, State: catalog.PartRunning, Progress: catalog.Progress{Why: "its own"}}, {Move: 1, State: catalog.PartWaiting},
		}
	}
	var m Mover
	for _, want := range []string{"move 1 goes first||its own|", "this sidecar cannot drive moves: denied||its own|this sidecar cannot drive moves: denied"} {
		all := parts()
		m.Explain(all)
		var got []string
		for _, p := range all {
			got = append(got, p.Why)
		}
		if strings.Join(got, "|") != want {
			t.Errorf("%q, want %q", got, want)
		}
		m.failure.Store(new("denied"))
	}
}
