package handover

import (
	"errors"
	"strings"
	"sync"
	"testing"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/sidecar/topology"
)

// returning makes c2 a server that has gone down, whose share c1 has served, and that joins anew.
func (f *fleet) returning() {
	f.publish(topology.MarkDown(f.current(), []string{"c2"}))
	f.publish(topology.Rejoin(f.current(), []string{"c2"}))
}

// TestAPreparedServerHoldsNothingOld: nothing that was there is left, and nobody with an older topology can put anything there.
func TestAPreparedServerHoldsNothingOld(t *testing.T) {
	f := newFleet(t, 2, 2)
	c := f.carrier(testConfig(), nil)
	f.returning()
	db := f.db["c2"]
	if n, err := c.Empty(ctxb, "c2"); n != 0 || err != nil {
		t.Errorf("an empty server has %d keys: %v", n, err)
	}
	rig.Must(t, db.MSet(ctxb, "k", "old", "rs:1.1:user:1", "old", topology.MarkerName, "1 1:handed").Err())
	rig.Must(t, db.Do(ctxb, "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return 1 end)").Err())
	other := f.db["c2"].Conn()
	defer other.Close()
	rig.Must(t, other.Select(ctxb, 1).Err())
	rig.Must(t, other.Set(ctxb, "elsewhere", "stays", 0).Err())
	if n, err := c.Empty(ctxb, "c2"); n != 2 || err != nil {
		t.Errorf("a server with two keys has %d: %v", n, err)
	}
	epoch := f.current().Epoch
	old := f.caller("c2", topology.Caller{Sidecar: "old", Epoch: epoch - 1})
	good := f.caller("c2", topology.Caller{Sidecar: "good", Epoch: epoch})
	runID, err := c.Prepare(ctxb, "c2", epoch)
	if err != nil || runID != f.runID("c2") {
		t.Fatalf("run_id %q, %v", runID, err)
	}
	if old.alive() || !good.alive() {
		t.Errorf("old %v, good %v", old.alive(), good.alive())
	}
	if text := db.Get(ctxb, topology.MarkerName).Val(); text != "3" {
		t.Errorf("marker %q", text)
	}
	if n := db.Exists(ctxb, "k", "rs:1.1:user:1").Val(); n != 0 {
		t.Errorf("%d keys are left", n)
	}
	if n, err := c.Empty(ctxb, "c2"); n != 0 || err != nil {
		t.Errorf("a prepared server has %d keys: %v", n, err)
	}
	if list, err := db.Do(ctxb, "FUNCTION", "LIST").Slice(); err != nil || len(list) != 0 {
		t.Errorf("functions are left: %v %v", list, err)
	}
	if v := other.Get(ctxb, "elsewhere").Val(); v != "stays" {
		t.Error("another database was emptied")
	}
}

// TestALatePrepareEmptiesNothing: several sidecars prepare a server, and one of them comes when it is in use.
func TestALatePrepareEmptiesNothing(t *testing.T) {
	f := newFleet(t, 2, 2)
	c := f.carrier(testConfig(), nil)
	f.returning()
	epoch := f.current().Epoch
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if runID, err := c.Prepare(ctxb, "c2", epoch); err != nil || runID != f.runID("c2") {
				t.Errorf("run_id %q, %v", runID, err)
			}
		})
	}
	wg.Wait()
	db := f.db["c2"]
	rig.Must(t, db.Set(ctxb, "k", "in use", 0).Err())
	if _, err := c.Prepare(ctxb, "c2", epoch); err != nil {
		t.Errorf("the same again: %v", err)
	}
	rig.Must(t, db.Set(ctxb, topology.MarkerName, epoch+5, 0).Err())
	var newer *NewerError
	if _, err := c.Prepare(ctxb, "c2", epoch+1); !errors.Is(err, errStale) || !errors.As(err, &newer) || newer.Epoch != epoch+5 {
		t.Errorf("of an earlier topology: %v", err)
	}
	if db.Get(ctxb, "k").Val() != "in use" {
		t.Fatal("a server in use was emptied")
	}
	if _, err := c.Prepare(ctxb, "c2", epoch+6); err != nil || db.Exists(ctxb, "k").Val() != 0 {
		t.Errorf("the next time it was not emptied: %v", err)
	}
	// A new process is emptied whatever it says of itself, as it may have come back with it from its disk.
	ready := db.Get(ctxb, readyName).Val()
	rig.Must(t, f.servers["c2"].Restart(ctxb))
	rig.Must(t, db.MSet(ctxb, "k", "old", readyName, ready, topology.MarkerName, epoch+6).Err())
	if runID, err := c.Prepare(ctxb, "c2", epoch+6); err != nil || runID != f.runID("c2") || db.Exists(ctxb, "k").Val() != 0 {
		t.Errorf("another process: %q, %v", runID, err)
	}
	var unreachable *cache.ServerError
	rig.Must(t, f.servers["c2"].Kill())
	if _, err := c.Prepare(ctxb, "c2", epoch+7); !errors.As(err, &unreachable) || unreachable.Server != "c2" {
		t.Errorf("a dead server: %v", err)
	}
	if _, err := c.Empty(ctxb, "c2"); !errors.As(err, &unreachable) {
		t.Errorf("a dead server: %v", err)
	}
	if _, err := c.Prepare(ctxb, "c9", epoch); !errors.Is(err, cache.ErrUnknownServer) {
		t.Errorf("an unknown server: %v", err)
	}
}

// TestAServerInUseByALaterTopologyIsNotEmptied: it may have evicted its marker, and only its users know of that topology.
func TestAServerInUseByALaterTopologyIsNotEmptied(t *testing.T) {
	f := newFleet(t, 2, 2)
	c := f.carrier(testConfig(), nil)
	f.returning()
	epoch := f.current().Epoch
	rig.Must(t, f.db["c2"].MSet(ctxb, "k", "in use", readyName, readyText(1, f.runID("c2"))).Err())
	user := f.caller("c2", topology.Caller{Sidecar: "user", Epoch: epoch + 1})
	if _, err := c.Prepare(ctxb, "c2", epoch); !errors.Is(err, errStale) {
		t.Errorf("it was made ready: %v", err)
	}
	if !user.alive() || f.db["c2"].Get(ctxb, "k").Val() != "in use" {
		t.Error("a server in use was emptied")
	}
}

// restartWithData restarts a server from a snapshot of all that it has.
func (f *fleet) restartWithData(name string) {
	f.t.Helper()
	rig.Must(f.t, f.db[name].Save(ctxb).Err())
	rig.Must(f.t, f.servers[name].Restart(ctxb))
	rig.Await(f.t, "it has loaded its data", func() bool { return f.db[name].DBSize(ctxb).Val() > 0 })
}

// keeping returns a carrier for which all servers keep their plain keys.
func (f *fleet) keeping() *Carrier {
	c := f.carrier(testConfig(), nil)
	c.deps.Keeps = func(string) bool { return true }
	return c
}

// Guards P9: a server that restarts while its last restart is being recorded is used again, with its keys.
func TestAServerThatRestartsTwiceInOneEpochIsAdmitted(t *testing.T) {
	f := newFleet(t, 2, 2)
	c, db, epoch := f.keeping(), f.db["c2"], f.current().Epoch
	rig.Must(t, c.Mark(ctxb, "c2"))
	rig.Must(t, db.Set(ctxb, "k", "kept", 0).Err())
	f.restartWithData("c2")
	first, err := c.Admit(ctxb, "c2", epoch, NoOrder)
	rig.Must(t, err)
	f.restartWithData("c2")
	second, err := c.Admit(ctxb, "c2", epoch, NoOrder)
	rig.Must(t, err)

	next := f.publish(topology.Readmit(f.current(), map[string]topology.Process{"c2": first}))
	if p, err := c.Admit(ctxb, "c2", next.Epoch, NoOrder); err != nil || p.RunID != second.RunID {
		t.Errorf("the second process: %+v, %v", p, err)
	}
	if got := db.Get(ctxb, "k").Val(); got != "kept" {
		t.Errorf("its key is %q", got)
	}
}

// Guards P9: the keys of a process that was in use stay unused, also if it was replaced in the very next epoch.
func TestAProcessThatWasReplacedAtOnceIsRejected(t *testing.T) {
	f := newFleet(t, 2, 2)
	c := f.keeping()
	rig.Must(t, c.Mark(ctxb, "c2"))
	rig.Must(t, f.db["c2"].Set(ctxb, "k", "old", 0).Err())
	next := f.publish(topology.Readmit(f.current(), map[string]topology.Process{"c2": {RunID: "another"}}))
	_, err := c.Admit(ctxb, "c2", next.Epoch, NoOrder)
	if !IsLasting(err) || !strings.Contains(err.Error(), "was replaced") {
		t.Errorf("the process that was replaced: %v", err)
	}
}
