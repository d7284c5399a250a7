package standby

import (
	"testing"
	"time"
)

func TestWhichStandbysAreExpectedBack(t *testing.T) {
	streaming := Standby{ID: "a", Connected: true, Flushed: 1}
	for name, c := range map[string]struct {
		seen     Standby
		timeline string
		after    time.Duration
		want     int
	}{
		"disconnected":     {streaming, "1", remembered, 1},
		"hidden":           {Standby{ID: "a", Connected: true, Hidden: true}, "1", 0, 1},
		"gone for good":    {streaming, "1", remembered + 1, 0},
		"promoted":         {streaming, "2", 0, 0},
		"its slot dropped": {Standby{ID: "a", Slot: "a", Flushed: 1}, "1", 0, 0},
	} {
		var tracker Tracker
		now := time.Now()
		tracker.complete("s1", "1", []Standby{c.seen}, now)
		if got := tracker.complete("s1", c.timeline, nil, now.Add(c.after)); len(got) != c.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
