package results

import (
	"testing"
	"time"
)

func TestTheFirstHitAfterAPauseIsNoSample(t *testing.T) {
	var s sampler
	now := time.Now()
	for range verifyOneIn - 1 {
		if s.picks(1, 0, now) {
			t.Fatal("an early hit is a sample")
		}
	}
	now = now.Add(verifyPause)
	if first, second := s.picks(1, 0, now), s.picks(1, 0, now); first || !second {
		t.Errorf("after a pause, the first hit is a sample: %v; the second: %v", first, second)
	}
}
