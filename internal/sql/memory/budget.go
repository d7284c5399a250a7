package memory

import (
	"time"

	"ringside/internal/sql/sqlerr"
)

// Free is how much of each Use a client has without a reservation, so that large statements cannot starve small ones.
// max_clients bounds the sum.
const Free = 256 << 10

// Use is what memory is for. An Account has one amount of each.
type Use uint8

// The uses of memory.
const (
	Input      Use = iota // the largest message of a batch, and its copies
	Trees                 // of the statement that is being parsed or planned
	Rows                  // that are gathered, or held for a later Execute
	Statements            // that the client has prepared
	uses
)

// Budget is the memory that all accounts share.
type Budget struct {
	limit, used int
	wait        time.Duration
	waiting     map[Waiter]struct{}
	later       func(func())
}

// NewBudget returns a budget of limit bytes, for which a reservation waits at most for wait. later runs a function on
// the event loop, after its caller has returned.
func NewBudget(limit int, wait time.Duration, later func(func())) *Budget {
	return &Budget{limit: limit, wait: wait, waiting: map[Waiter]struct{}{}, later: later}
}

// Used returns the bytes that are reserved.
func (b *Budget) Used() int { return b.used }

// Waiter is the task of a client.
type Waiter interface {
	Wake()
	WaitAtMost(d time.Duration, ready func() bool)
	Interrupted() error
}

// Account is what one client has reserved.
type Account struct {
	budget *Budget
	waiter Waiter
	has    [uses]int
}

// Account returns an empty account.
func (b *Budget) Account(w Waiter) Account { return Account{budget: b, waiter: w} }

// Reserve raises the amount of a use to bytes, unless it is higher. It may wait.
func (a *Account) Reserve(use Use, bytes int) error {
	b, more := a.budget, bytes-Free-a.has[use]
	if more <= 0 {
		return nil
	}
	if needed := a.total() + more; needed > b.limit {
		return sqlerr.Refuse(sqlerr.LimitExceeded, "Send less at a time, or raise postgres.max_memory.",
			"the statement needs about %d MiB in the sidecar, whose limit is %d MiB", needed>>20+1, b.limit>>20)
	}
	fits := func() bool { return b.used+more <= b.limit }
	if !fits() {
		b.waiting[a.waiter] = struct{}{}
		a.waiter.WaitAtMost(b.wait, func() bool { return fits() || a.waiter.Interrupted() != nil })
		delete(b.waiting, a.waiter)
		if err := a.waiter.Interrupted(); err != nil {
			return err
		}
	}
	if !fits() {
		return sqlerr.Refuse(sqlerr.OutOfMemory, "Repeat the statement, or raise postgres.max_memory.",
			"other statements have used the sidecar's %d MiB for longer than query_wait (%v)", b.limit>>20, b.wait)
	}
	a.has[use] += more
	b.used += more
	return nil
}

// Set records what a use takes now. It never waits, and is for memory that is released or was reserved under another
// use.
func (a *Account) Set(use Use, bytes int) {
	b, less := a.budget, a.has[use]-max(bytes-Free, 0)
	a.has[use] -= less
	if b.used -= less; less > 0 {
		for w := range b.waiting {
			b.later(w.Wake)
		}
	}
}

// Has reports whether anything is reserved for a use.
func (a *Account) Has(use Use) bool { return a.has[use] > 0 }

// Close releases everything.
func (a *Account) Close() {
	for use := range uses {
		a.Set(use, 0)
	}
}

func (a *Account) total() (sum int) {
	for _, bytes := range a.has {
		sum += bytes
	}
	return sum
}
