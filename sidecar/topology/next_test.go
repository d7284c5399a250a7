package topology

import (
	"testing"

	"ringside/ring"
)

// The share of a new server that dies is lost only if a source had switched to it.
func TestKeysThatNeverLeftTheirSourceAreNotLost(t *testing.T) {
	must := changer(t)
	added := must(AddCache(founded(t), Cache{Name: "c4", Addr: "h4:1", Weight: 1}))
	dead := must(MarkDown(must(Activate(added, map[string]string{"c4": "r4"})), []string{"c4"}))
	for _, cancelled := range [][]string{{"c1", "c2", "c3"}, {"c1", "c2"}} {
		after, lost := must(Conclude(dead, outcomes(dead, cancelled...), false)), false
		for v := range ring.Vnodes {
			lost = lost || after.Lost(uint16(v))
		}
		if want := len(cancelled) < 3; lost != want {
			t.Errorf("%v cancelled: lost is %v", cancelled, lost)
		}
	}
}

func TestStraysAreCountedAnewOnAServerThatGetsVnodes(t *testing.T) {
	must := changer(t)
	strays := must(EndAdoption(founded(t), map[string]Strays{"c1": {Count: 7}}))
	drained := must(DrainCache(strays, "c2"))
	if !drained.HandsOverFrom("c1") || drained.HandsOverFrom("c3") {
		t.Fatalf("hand-overs: %v", drained.Handovers)
	}
	after := must(Conclude(drained, outcomes(drained), true))
	if after.Changing() || cacheNamed(after, "c1").Strays.Count != 0 {
		t.Errorf("changing %v, strays %v", after.Changing(), cacheNamed(after, "c1").Strays)
	}
}
