package memory

import (
	"testing"
	"time"

	"ringside/internal/sql/sqlerr"
)

// waiter runs meanwhile in place of a wait, and notes whether it would have been woken in time.
type waiter struct {
	meanwhile   func()
	interrupted error
	woken       bool
	waited      time.Duration
}

func (w *waiter) Wake()              { w.woken = true }
func (w *waiter) Interrupted() error { return w.interrupted }

func (w *waiter) WaitAtMost(d time.Duration, ready func() bool) {
	if w.meanwhile(); !w.woken || !ready() {
		w.waited = d
	}
}

const mib = 1 << 20

func TestAReservationFitsWaitsOrFails(t *testing.T) {
	for _, c := range []struct {
		name            string
		other, own, ask int // MiB beyond Free; own is of another use
		otherThen       int
		cancelled       bool
		state           string
		waits           time.Duration
	}{
		{name: "fits exactly", other: 4, own: 2, ask: 4},
		{name: "small beside a full budget", other: 10, ask: 0},
		{name: "never fits", ask: 11, state: sqlerr.LimitExceeded},
		{name: "never fits beside its own", own: 6, ask: 5, state: sqlerr.LimitExceeded},
		{name: "another releases", other: 8, ask: 5, otherThen: 5},
		{name: "another releases too little", other: 8, ask: 5, otherThen: 6, state: sqlerr.OutOfMemory, waits: time.Second},
		{name: "cancelled", other: 8, ask: 5, otherThen: 7, cancelled: true, state: sqlerr.Cancelled},
	} {
		b, w := NewBudget(10*mib, time.Second), &waiter{}
		other, own := b.Account(&waiter{}, nil), b.Account(w, func(wake func()) { wake() })
		other.Set(Rows, Free+c.other*mib)
		own.Set(Input, Free+c.own*mib)
		w.meanwhile = func() {
			if other.Set(Rows, Free+c.otherThen*mib); c.cancelled {
				w.interrupted = sqlerr.ErrCancelled
			}
		}
		if err := own.Reserve(Trees, Free+c.ask*mib); sqlerr.StateOf(err) != c.state || w.waited != c.waits {
			t.Errorf("%s: got %v after %v", c.name, err, w.waited)
		}
		if b.Used() > 10*mib {
			t.Errorf("%s: %d bytes are reserved", c.name, b.Used())
		}
		other.Close()
		if own.Close(); b.Used() != 0 || len(b.waiting) != 0 {
			t.Errorf("%s: %d bytes and %d waiters are left", c.name, b.Used(), len(b.waiting))
		}
	}
}

func TestAUseIsChargedForItsLargestReservation(t *testing.T) {
	b := NewBudget(10*mib, time.Second)
	a := b.Account(&waiter{}, nil)
	for _, size := range []int{6, 9, 3, 9} {
		if err := a.Reserve(Input, Free+size*mib); err != nil {
			t.Fatal(err)
		}
	}
	if b.Used() != 9*mib {
		t.Errorf("%d bytes are reserved", b.Used())
	}
}

// A batch that was cancelled is read up to its Sync, whatever the size of its messages.
func TestAnInterruptedTaskGetsMemoryThatIsFree(t *testing.T) {
	a := NewBudget(10*mib, time.Second).Account(&waiter{interrupted: sqlerr.ErrCancelled}, nil)
	if err := a.Reserve(Input, 5*mib); err != nil {
		t.Error(err)
	}
}
