package schema

import (
	"testing"
	"time"
)

func TestACheckOutlastsTheNext(t *testing.T) {
	start := time.Unix(1000, 0)
	for took, life := range map[time.Duration]time.Duration{
		time.Millisecond: 6 * time.Second, 5 * time.Second: 15 * time.Second, 14 * time.Second: 42 * time.Second,
	} {
		f := FreshnessOf(start, start.Add(took), CheckEvery)
		nextEnds := start.Add(f.interval + took - 1)
		if f.Due(start.Add(took)) || !f.Valid(nextEnds) || !f.Valid(start.Add(life-1)) || f.Valid(start.Add(life)) {
			t.Errorf("after a check of %v: %+v, want a life of %v", took, f, life)
		}
	}
	if FreshnessOf(start, start.Add(time.Hour), CheckEvery).Valid(start.Add(45*time.Second)) || (Freshness{}).Valid(start) {
		t.Error("a check counts for too long")
	}
}

func TestAStreamOfDDLGetsATenthOfTheTime(t *testing.T) {
	const took, length = 100 * time.Millisecond, 1000 * time.Second
	var early EarlyChecks
	var busy time.Duration
	for now := time.Unix(0, 0); now.Before(time.Unix(0, 0).Add(length)); now = now.Add(took) {
		if early.Allowed(now) {
			early.Count(now, took)
			busy += took
		}
	}
	if want := length/busyFactor + checkBurst; busy < want-took || busy > want+took {
		t.Errorf("the checks took %v, want %v", busy, want)
	}
}
