package sqlpool

import (
	"testing"
	"time"
)

func TestTheSidecarsPauseIsNoSilenceOfTheShard(t *testing.T) {
	var l liveness
	for _, step := range []struct{ now, census, want int64 }{ // in seconds
		{0, 0, 0}, {1, 0, 1}, {2, 0, 2}, {60, 0, 2}, {61, 0, 3}, {62, 61, 0}, {63, 61, 1},
	} {
		got := l.advance(time.Unix(step.now, 0), time.Unix(step.census, 0))
		if got != time.Duration(step.want)*time.Second {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}
