package reconcile

import (
	"testing"
	"time"
)

func TestEvictionsCountForAboutAMinute(t *testing.T) {
	var e evictions
	for _, step := range []struct{ second, count, lately int64 }{
		{0, 1000, 0}, // before this sidecar looked
		{10, 1005, 5},
		{30, 1007, 7},
		{59, 1007, 7},
		{60, 1007, 0},
		{61, 3, 0}, // a restart
		{62, 4, 1},
		{500, 900, 0}, // the server could not be asked for long
	} {
		if e.note(step.count, time.Unix(step.second, 0)); step.count-e.older != step.lately {
			t.Errorf("second %d: %d lately, want %d", step.second, step.count-e.older, step.lately)
		}
	}
}
