package cacheable

import (
	"testing"
	"time"
)

func TestAShapeBacksOffByItsHits(t *testing.T) {
	const reads = 100_000
	for _, c := range []struct {
		name        string
		perSecond   int
		hitOneIn    int // 0: never
		least, most int // lookups
	}{
		{"never hits", 10_000, 0, reads / sampleOf, reads / 40},
		{"never hits, but is rare", missRate, 0, reads, reads},
		{"one in ten hits", 10_000, 10, reads / sampleOf, reads / 25},
		{"one in three hits", 10_000, 3, reads, reads},
	} {
		var h History
		now, lookups := time.Unix(0, 0), 0
		for i := range reads {
			if now = now.Add(time.Second / time.Duration(c.perSecond)); !h.Wants(now, func() uint32 { return uint32(i) }) {
				continue
			}
			if lookups++; c.hitOneIn > 0 && lookups%c.hitOneIn == 0 {
				h.Hit()
			} else {
				h.Miss()
			}
		}
		if lookups < c.least || lookups > c.most {
			t.Errorf("%s: %d lookups, want %d to %d", c.name, lookups, c.least, c.most)
		}
	}
}

func TestOnlySlowShapesShareAnExecution(t *testing.T) {
	var h History
	if !h.Slow() {
		t.Error("a new shape is not slow")
	}
	for _, c := range []struct {
		took         time.Duration
		stored, want bool
	}{{time.Millisecond, true, false}, {time.Second, true, true}, {time.Second, false, false}} {
		if h.Ran(c.took, c.stored); h.Slow() != c.want {
			t.Errorf("%+v", c)
		}
	}
}
