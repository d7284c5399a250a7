package reconcile

import (
	"testing"
	"time"
)

func TestPendingForgetsChangesThatAreNoLongerDue(t *testing.T) {
	p := &pending{since: map[string]time.Time{}}
	at := func(seconds int, kind string, servers ...string) time.Duration {
		p.begin(t0.Add(time.Duration(seconds) * time.Second))
		defer p.end()
		if kind == "" {
			return 0
		}
		return p.dueFor(kind, servers)
	}
	for i, got := range []time.Duration{
		at(0, "down", "c1"), at(1, "down", "c1"),
		at(2, "down", "c1", "c2"), at(3, "down", "c1", "c2"),
		at(4, ""),
		at(5, "down", "c1", "c2"), at(7, "down", "c1", "c2"),
	} {
		if want := []time.Duration{0, 1, 0, 1, 0, 0, 2}[i] * time.Second; got != want {
			t.Errorf("pass %d: %v, want %v", i, got, want)
		}
	}
}
