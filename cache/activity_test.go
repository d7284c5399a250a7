package cache

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards that activityOf knows all that a Watcher sends, also on a new connection.
func TestProbesDoNotCountAsActivity(t *testing.T) {
	r := rig.Redis(t)
	db := admin(t, r)
	rig.Must(t, db.Set(ctxb, markerName, "any", 0).Err())
	own, other := watch(t, ServerConfig{Name: "c1", Addr: r.Addr()}), watch(t, ServerConfig{Name: "c1", Addr: r.Addr()})
	well := Health{RunID: runIDOf(t, r)}
	read := func() [3]int64 {
		own.asked = time.Time{}
		wantHealth(t, own, well)
		a := own.facts.Usage.Activity
		return [3]int64{a.Commands, a.Hits - a.MarkerReads, a.Misses}
	}
	before := read()

	for i := range 12 {
		if i%4 == 0 {
			other.Close()
		}
		wantHealth(t, other, well)
	}
	db.Set(ctxb, "there", "x", 0)
	db.MGet(ctxb, "there", "there", "absent")

	want := [3]int64{before[0] + 2, before[1] + 2, before[2] + 1}
	if got := read(); got != want {
		t.Errorf("commands, hits and misses are %v, want %v", got, want)
	}
}

func TestATrialWaitsWhileAServerIsTooSlowForIt(t *testing.T) {
	r := rig.Redis(t)
	w := watch(t, ServerConfig{Name: "c1", Addr: r.Addr()})
	well := Health{RunID: runIDOf(t, r)}
	wantHealth(t, w, well)
	for took, wantTrial := range map[time.Duration]bool{10 * time.Second: false, time.Millisecond: true} {
		w.tried = time.Time{}
		w.took = took
		wantHealth(t, w, well) // within 30 s
		if tried := !w.tried.IsZero(); tried != wantTrial {
			t.Errorf("after a look of %v: tried is %v", took, tried)
		}
	}
}
