package sqlpool

import (
	"testing"
	"time"
)

func TestTheSidecarsPauseIsNoSilenceOfTheShard(t *testing.T) {
	var l liveness
	for _, step := range []struct{ now, probe, want int64 }{ // in milliseconds
		{0, 0, 0}, {200, 0, 200}, {220, 0, 220},
		{520, 0, 420},                  // a late tick counts up to when it was due
		{1420, 0, 420}, {1900, 0, 420}, // the process has hardly run
		{60000, 0, 420}, {60200, 0, 620},
		{60400, 60300, 0}, {60600, 60300, 200},
	} {
		got := l.advance(time.UnixMilli(step.now), time.UnixMilli(step.probe))
		if got != time.Duration(step.want)*time.Millisecond {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}
