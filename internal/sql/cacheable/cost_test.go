package cacheable

import (
	"slices"
	"testing"
	"time"
)

func TestWhichExecutionsRepayAReplica(t *testing.T) {
	const bound, quick, slow = 100 * time.Microsecond, 30 * time.Microsecond, 2 * time.Millisecond
	const executions = 2 * remeasureEvery
	for name, c := range map[string]struct {
		measured []time.Duration
		want     int
	}{
		"a new shape":            {nil, executions},
		"an unknown time":        {[]time.Duration{0}, executions},
		"slow":                   {[]time.Duration{slow}, executions},
		"quick, so only samples": {[]time.Duration{quick}, 2},
		"slow at times":          {[]time.Duration{quick, slow, quick, quick}, executions},
		"slow only at first":     {append([]time.Duration{slow}, slices.Repeat([]time.Duration{quick}, 12)...), 2},
	} {
		var cost Cost
		for _, took := range c.measured {
			cost.Measured(took)
		}
		moved := 0
		for range executions {
			if cost.Repays(bound) {
				moved++
			}
		}
		if moved != c.want {
			t.Errorf("%s: %d of %d executions go to a replica, want %d", name, moved, executions, c.want)
		}
	}
}

func TestAnOversizedAnswerPausesItsShape(t *testing.T) {
	var cost Cost
	now := time.Now()
	if cost.Oversized(now) {
		t.Error("a new shape is paused")
	}
	cost.NoteOversized(now)
	if !cost.Oversized(now.Add(oversizePause-1)) || cost.Oversized(now.Add(oversizePause)) {
		t.Errorf("the pause does not last for %v", oversizePause)
	}
}
