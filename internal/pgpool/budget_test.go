package pgpool

import (
	"testing"
	"time"
)

// Guards P6: slots and permits are the budget, and the shares of all sidecars together never more than the slots.
func TestABudgetIsDividedAndNeverExceeded(t *testing.T) {
	for _, c := range []struct{ budget, slots, permits int }{
		{1, 1, 0}, {2, 1, 1}, {3, 2, 1}, {31, 30, 1}, {32, 30, 2},
		{40, 38, 2}, {64, 60, 4}, {128, 120, 8}, {10_000, 9_992, 8},
	} {
		if s, d := Slots(c.budget), ConnectPermits(c.budget); s != c.slots || d != c.permits {
			t.Errorf("budget %d: %d slots and %d permits, want %d and %d", c.budget, s, d, c.slots, c.permits)
		}
	}
	for budget := 1; budget <= 300; budget++ {
		if Slots(budget)+ConnectPermits(budget) != budget {
			t.Fatalf("budget %d: %d slots, %d permits", budget, Slots(budget), ConnectPermits(budget))
		}
		for sidecars := 0; sidecars <= 400; sidecars++ {
			share := Share(budget, sidecars)
			n, slots := max(sidecars, 1), Slots(budget)
			if n > slots && share != slots-n || n <= slots && (share < 1 || share*n > slots || (share+1)*n <= slots) {
				t.Fatalf("budget %d, %d sidecars: %d each", budget, sidecars, share)
			}
		}
	}
}

func TestShouldYield(t *testing.T) {
	for _, c := range []struct {
		held, share int
		heldFor     time.Duration
		random      float64 // of 40 slots: one session is 0.05 of a chance
		want        bool
	}{
		{0, 0, time.Hour, 0, false},              // it has none
		{2, 0, 0, 0.99, true},                    // more than its share goes for certain
		{6, 5, 0, 0.99, true},                    // likewise
		{5, 5, 0, 0.24, true},                    // within its share it yields too, but only by chance
		{5, 5, 0, 0.25, false},                   // likewise
		{40, 40, 0, 0.99, true},                  // a sidecar that has all slots must
		{1, 0, shortHold - 1, 0, false},          // not before it has done something with it
		{1, 0, shortHold, 0.04, true},            // by turns
		{1, -2, shortHold, 0.04, true},           // likewise
		{1, -10, shortHold, 0.24, true},          // the more the more are without
		{1, -10, shortHold, 0.25, false},         // likewise
		{1, 0, shortHold, 0.05, false},           // but not all at once
		{1, 1, shortHold, 0, false},              // there should be enough for all
		{1, 3, fairHold - time.Second, 0, false}, // likewise
		{1, 1, fairHold, 0.04, true},             // there are not: gossip is wrong
		{1, 39, fairHold + time.Second, 0, true}, // likewise
		{1, 1, fairHold, 0.05, false},            // but not all at once
	} {
		if got := shouldYield(c.held, c.share, 40, c.heldFor, c.random); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
	// Two sidecars and one slot change places each time.
	if !shouldYield(1, 0, 1, shortHold, 0.999) {
		t.Error("the only slot is not given up")
	}
}
