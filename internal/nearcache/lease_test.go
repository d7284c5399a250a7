package nearcache

import (
	"testing"
	"time"
)

func TestLease(t *testing.T) {
	const ms, lease = time.Millisecond, 10 * time.Millisecond
	asked := func(l *Lease) { l.Asked(100 * ms) }
	answered := func(l *Lease) { asked(l); l.Answered(100 * ms) }
	for _, c := range []struct {
		what        string
		before      func(*Lease)
		at          time.Duration
		covers, due bool
	}{
		{"new", func(*Lease) {}, 0, false, true},
		{"not answered", asked, 101 * ms, false, false},
		{"answered", answered, 101 * ms, true, false},
		{"a read from before the request", answered, 50 * ms, true, false},
		{"half over", answered, 105 * ms, true, true},
		{"just before the margin", answered, 109*ms - 1, true, true},
		{"in the margin for clock rates", answered, 109 * ms, false, true},
		{"asked again in vain", func(l *Lease) { answered(l); l.Asked(108 * ms) }, 110 * ms, false, false},
	} {
		var l Lease
		c.before(&l)
		if covers, due := l.Covers(c.at, lease), l.Due(c.at, lease); covers != c.covers || due != c.due {
			t.Errorf("%s: covers %v, due %v", c.what, covers, due)
		}
	}
}
