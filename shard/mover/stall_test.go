package mover

import (
	"testing"
	"time"

	"ringside/shard/catalog"
)

func TestAMoveStallsWhileAllItsPartsAreHeldUp(t *testing.T) {
	running := func(copied int64, why string) catalog.Part {
		return catalog.Part{Move: 7, State: catalog.PartRunning, Progress: catalog.Progress{Copied: copied, Why: why}}
	}
	const behind = "part 2 of move 7" + goesFirst
	var w stallWatch
	for second, step := range []struct {
		parts []catalog.Part
		since int64 // -1: no stall
	}{
		0: {[]catalog.Part{running(1, ""), running(1, "")}, -1},
		1: {[]catalog.Part{running(1, "a lock"), running(5, "")}, -1},
		2: {[]catalog.Part{running(1, behind), running(5, "")}, -1},
		3: {[]catalog.Part{running(1, behind), running(5, "a lock")}, 1},
		4: {[]catalog.Part{running(1, behind), running(5, "a lock"), {Move: 7, State: catalog.PartWaiting}}, 4},
		5: {[]catalog.Part{running(1, behind), running(5, "a lock"), {Move: 7, State: catalog.PartWaiting}}, 4},
		6: {[]catalog.Part{running(9, "a lock")}, 6},
		7: {nil, -1},
	} {
		got := w.observe(step.parts, time.Unix(int64(second), 0))
		want := Stall{Move: 7, Why: "a lock", Since: time.Unix(step.since, 0)}
		if (got == nil) != (step.since < 0) || got != nil && *got != want {
			t.Errorf("second %d: %+v, want a stall since %d", second, got, step.since)
		}
	}
}
