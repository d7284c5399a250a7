package topology

import (
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/nearcache"
)

func nearCluster(t *testing.T) (now *Topology, take func(*Topology, error) *Topology) {
	take = func(next *Topology, err error) *Topology {
		t.Helper()
		if err == nil {
			next, err = Decode(next.Encode(), next)
		}
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	return take(Found("9f86d081884c7d65", []Cache{{Name: "c1", Addr: "h:1", Weight: 1}}, nil, false)), take
}

// Guards P3: in no step does a reader's lease grow before the writers' wait has settled, or the reverse.
func TestALeaseChangesInTwoSteps(t *testing.T) {
	const settle = -1
	now, take := nearCluster(t)
	user := nearcache.Keys{Keyspace: "user"}
	for i, step := range []struct{ set, reads, writes time.Duration }{
		{5, 0, 5}, {settle, 5, 5}, {20, 5, 20}, {settle, 20, 20}, {10, 10, 20}, {30, 10, 30}, {0, 0, 30}, {5, 0, 30},
		{settle, 5, 5}, {0, 0, 5}, {settle, 0, 0},
	} {
		was := now
		if step.set == settle {
			now = take(SettleNear(now, nearcache.Rows, now.NearUnsettled(nearcache.Rows)))
		} else {
			now = take(SetNear(now, nearcache.Setting{Keys: user, Lease: step.set}))
		}
		got, _ := now.NearOf(user)
		if got.Reads != step.reads || got.Writes != step.writes || got.Settled() != (step.set == settle) {
			t.Errorf("step %d: %+v", i, got)
		}
		if now.ChangesRows(was.Epoch) {
			t.Errorf("step %d changes the entries of rows", i)
		}
	}
}

func TestOnlyTheChangesThatAllSidecarsKnowAreSettled(t *testing.T) {
	now, take := nearCluster(t)
	keys := []nearcache.Keys{{Prefix: "user"}, {Keyspace: "user"}, {Keyspace: "order"}}
	for _, k := range keys {
		now = take(SetNear(now, nearcache.Setting{Keys: k, Lease: time.Millisecond}))
	}
	now = take(SettleNear(now, nearcache.Rows, now.Epoch-1))
	for i, want := range []bool{false, true, false} {
		if got, _ := now.NearOf(keys[i]); got.Settled() != want {
			t.Errorf("%v: %+v", keys[i], got)
		}
	}
}

func TestARecordThatIsOffMakesRoom(t *testing.T) {
	now, take := nearCluster(t)
	setting := func(i int, lease time.Duration) nearcache.Setting {
		return nearcache.Setting{Keys: nearcache.Keys{Prefix: strconv.Itoa(i)}, Lease: lease}
	}
	var all []nearcache.Setting
	for i := range nearcache.MaxSettings {
		all = append(all, setting(i, 1))
	}
	now = take(SetNear(take(FoundNear(now, all)), setting(7, 0)))
	if _, err := SetNear(now, setting(-1, 1)); err == nil {
		t.Error("a record is dropped although its writers must still wait")
	}
	now = take(SetNear(take(SettleNear(now, nearcache.Plain, now.Epoch)), setting(-1, 1)))
	if _, kept := now.NearOf(setting(7, 0).Keys); kept || len(now.Near()) != nearcache.MaxSettings {
		t.Errorf("%d records", len(now.Near()))
	}
}

func TestFormat1RecordsNothingOfTheNearCache(t *testing.T) {
	old, err := Bootstrap([]Cache{{Name: "c1", Addr: "h:1", Weight: 1}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	setting := nearcache.Setting{Keys: nearcache.Keys{Prefix: "flags:"}, Lease: time.Millisecond}
	_, err = SetNear(old, setting)
	if refusal, ok := errors.AsType[*Refusal](err); !ok || !strings.Contains(refusal.Reason, "cluster upgrade") {
		t.Errorf("SetNear: %v", err)
	}
	if same, err := FoundNear(old, []nearcache.Setting{setting}); same != old || err != nil {
		t.Errorf("FoundNear has changed it: %v", err)
	}
}
