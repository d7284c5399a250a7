package pgpool

import (
	"context"
	"errors"
	"testing"
	"time"
)

func TestBackoffGrowsWithJitterUpToABound(t *testing.T) {
	for _, c := range []struct {
		refusals int
		random   float64
		want     time.Duration
	}{
		{1, 0, 50 * time.Millisecond}, {1, 0.5, 75 * time.Millisecond}, {4, 0, 400 * time.Millisecond},
		{8, 0, 4 * time.Second}, {1000, 0.5, 6 * time.Second},
	} {
		if got := backoffAfter(c.refusals, c.random); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

// Guards P6.
func TestAnUnavailableSemaphoreDoesNotAdmitEveryone(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	unavailable := func(context.Context, string, int) (func(), bool) { return nil, true }
	oneSlot := Config{Budget: 2, Semaphore: unavailable}
	acquire(t, newPool(t, db.dsn, oneSlot)) // it has not been refused, and does not depend on the semaphore

	// Another sidecar has raised the signal, so this one tries once and does not stay.
	db.exec(`select pg_advisory_lock($1::int, 0)`, LockSlot)
	p := newPool(t, db.dsn, oneSlot)
	if _, err := p.db.Acquire(withSlotWait(t.Context())); !IsNoSlot(err) || p.backoff.refusals != 1 {
		t.Fatalf("after %d refusals: %v", p.backoff.refusals, err)
	}
	p.backoff.until = time.Now().Add(time.Hour)
	if _, err := p.db.Acquire(t.Context()); !errors.Is(err, ErrNoConnectPermit) || p.slots.denials.Load() != 1 {
		t.Errorf("it has connected during its backoff: %v", err)
	}
}
