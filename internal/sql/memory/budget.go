package memory

import (
	"sync"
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

// Budget is the memory that all accounts share. It is safe for concurrent use; an Account is not.
type Budget struct {
	limit int
	wait  time.Duration

	mu      sync.Mutex
	used    int
	waiting map[*Account]struct{}
}

// NewBudget returns a budget of limit bytes, for which a reservation waits at most for wait.
func NewBudget(limit int, wait time.Duration) *Budget {
	return &Budget{limit: limit, wait: wait, waiting: map[*Account]struct{}{}}
}

// Used returns the bytes that are reserved.
func (b *Budget) Used() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// take reserves bytes if they fit. Otherwise a is woken at each release, until it takes them or calls giveUp.
func (b *Budget) take(a *Account, bytes int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used+bytes > b.limit {
		b.waiting[a] = struct{}{}
		return false
	}
	delete(b.waiting, a)
	b.used += bytes
	return true
}

func (b *Budget) giveUp(a *Account) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.waiting, a)
}

// release takes a negative number for memory that is in use without a reservation.
func (b *Budget) release(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used -= bytes; bytes > 0 {
		for a := range b.waiting {
			a.later(a.waiter.Wake)
		}
	}
}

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
	later  func(func())
	has    [uses]int
}

// Account returns an empty account. later runs a function on w's event loop, after its caller has returned; any
// goroutine may call it.
func (b *Budget) Account(w Waiter, later func(func())) Account {
	return Account{budget: b, waiter: w, later: later}
}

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
	taken := b.take(a, more)
	if !taken {
		defer b.giveUp(a)
		a.waiter.WaitAtMost(b.wait, func() bool {
			taken = taken || b.take(a, more)
			return taken || a.waiter.Interrupted() != nil
		})
	}
	if taken = taken || b.take(a, more); taken {
		a.has[use] += more
		return nil
	}
	if err := a.waiter.Interrupted(); err != nil {
		return err
	}
	return sqlerr.Refuse(sqlerr.OutOfMemory, "Repeat the statement, or raise postgres.max_memory.",
		"other statements have used the sidecar's %d MiB for longer than query_wait (%v)", b.limit>>20, b.wait)
}

// Set records what a use takes now. It never waits, and is for memory that is released or was reserved under another
// use.
func (a *Account) Set(use Use, bytes int) {
	if less := a.has[use] - max(bytes-Free, 0); less != 0 {
		a.has[use] -= less
		a.budget.release(less)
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
