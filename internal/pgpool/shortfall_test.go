package pgpool

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P12: idle sidecars are no shortfall, however many they are. One that finds no slot says so.
func TestAShortfallNeedsADenial(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	const budget, sidecars = 2, 200
	holder, other := newPool(t, db.dsn, Config{Budget: budget}), newPool(t, db.dsn, Config{Budget: budget})
	for _, p := range []*Pool{holder, other} {
		p.SetFleet(Fleet{Sidecars: sidecars})
		p.SetShare(Share(budget, sidecars))
	}
	session, err := holder.Acquire(t.Context(), Request)
	rig.Must(t, err)
	defer session.Release()
	if short, warning := holder.Shortfall(), holder.Shortage().String(); short != 0 || warning != "" {
		t.Errorf("a pool that has got its session is short by %d: %q", short, warning)
	}

	if _, err := NewMonitor(other).Borrow(t.Context()); !IsNoSlot(err) {
		t.Fatalf("got %v, want no slot", err)
	}
	want := []string{"200 sidecars", "1 connection slots", "ringside shard set s1 --max-connections"}
	if short, warning := other.Shortfall(), other.Shortage().String(); short != 199 || !rig.ContainsAll(warning, want...) {
		t.Errorf("a pool that has got none is short by %d: %q", short, warning)
	}
	other.slots.noteDenial(time.Now().Add(-contentionMemory))
	if warning := other.Shortage().String(); warning != "" {
		t.Errorf("long after the denial: %q", warning)
	}
}

func TestWhatAFleetLeavesToSQLClients(t *testing.T) {
	const slots = 60
	for name, c := range map[string]struct {
		fleet       Fleet
		takesTurns  bool
		clientSlots int
		linger      time.Duration
	}{
		"only pollers":              {Fleet{Sidecars: 3, SQL: 3}, false, 45, 0},
		"a fourth":                  {Fleet{Sidecars: 4, SQL: 4}, false, 45, restAfter},
		"many without the SQL port": {Fleet{Sidecars: 1000, SQL: 3}, true, 45, 0},
		"more with it than slots":   {Fleet{Sidecars: 200, SQL: 200}, true, 30, turnLinger},
	} {
		left := slots - reservedSlots(slots, c.fleet.probing())
		if linger := clientLinger(c.fleet, left, c.takesTurns); left != c.clientSlots || linger != c.linger {
			t.Errorf("%s: %d slots, whose sessions stay idle for %v", name, left, linger)
		}
	}
}
