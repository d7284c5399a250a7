package results

import (
	"testing"
	"time"
)

func TestACheckOutlastsTheNext(t *testing.T) {
	start := time.Unix(1000, 0)
	for took, life := range map[time.Duration]time.Duration{
		time.Millisecond: 6 * time.Second, 5 * time.Second: 15 * time.Second, 14 * time.Second: 42 * time.Second,
	} {
		f := freshnessOf(start, start.Add(took), checkEvery)
		nextEnds := start.Add(f.interval + took - 1)
		if f.due(start.Add(took)) || !f.valid(nextEnds) || !f.valid(start.Add(life-1)) || f.valid(start.Add(life)) {
			t.Errorf("after a check of %v: %+v, want a life of %v", took, f, life)
		}
	}
	if freshnessOf(start, start.Add(time.Hour), checkEvery).valid(start.Add(45*time.Second)) || (freshness{}).valid(start) {
		t.Error("a check counts for too long")
	}
}

func TestAStreamOfDDLGetsATenthOfTheTime(t *testing.T) {
	const took, length = 100 * time.Millisecond, 1000 * time.Second
	var early earlyChecks
	var busy time.Duration
	for now := time.Unix(0, 0); now.Before(time.Unix(0, 0).Add(length)); now = now.Add(took) {
		if early.allowed(now) {
			early.count(now, took)
			busy += took
		}
	}
	if want := length/busyFactor + checkBurst; busy < want-took || busy > want+took {
		t.Errorf("the checks took %v, want %v", busy, want)
	}
}
