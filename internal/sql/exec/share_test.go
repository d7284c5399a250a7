package exec

import (
	"testing"
	"time"
)

func TestAFailedShareCheckIsFollowedByTheNextOne(t *testing.T) {
	var s shares
	split, start := shardMap(t, "b"), time.Unix(1000, 0)
	for i, step := range []struct {
		after time.Duration
		want  shareCheck
		fails bool
	}{
		{0, byDigest, true},
		{0, byBitmap, true},
		{filterFor - 1, byFilter, false},
		{filterFor, byBitmap, false},
		{bitmapFor, byDigest, false},
	} {
		now := start.Add(step.after)
		got := s.check(split, now)
		if got != step.want {
			t.Errorf("step %d: got check %d, want %d", i, got, step.want)
		}
		if step.fails {
			s.failed(confinement{check: got}, now)
		}
	}
}
