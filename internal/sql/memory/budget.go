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
	answers               // rows on their way from the shards; see Grow
	uses
)

func (u Use) isRows() bool { return u == Rows || u == answers }

// Budget is the memory that all accounts share. It is safe for concurrent use; an Account is not.
type Budget struct {
	limit int
	wait  time.Duration

	mu      sync.Mutex
	used    int
	rows    map[*Account]int // the part of used that is for rows
	waiting map[*Account]struct{}
}

// NewBudget returns a budget of limit bytes, for which a reservation waits at most for wait.
func NewBudget(limit int, wait time.Duration) *Budget {
	return &Budget{limit: limit, wait: wait, rows: map[*Account]int{}, waiting: map[*Account]struct{}{}}
}

// Used returns the bytes that are reserved.
func (b *Budget) Used() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// take reserves bytes if they fit.
func (b *Budget) take(a *Account, use Use, bytes int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used+bytes > b.limit {
		return false
	}
	if use.isRows() && !b.leavesHalf(a, bytes) {
		return false
	}
	b.add(a, use, bytes)
	return true
}

// leavesHalf reports whether the account with the most rows could still have half of the budget, if a had more. Rows
// are reserved as they come, so otherwise many statements would each have a part, and all wait for the rest.
func (b *Budget) leavesHalf(a *Account, more int) bool {
	if b.used+more <= b.limit/2 {
		return true
	}
	sum, most := more, b.rows[a]+more
	for _, bytes := range b.rows {
		sum, most = sum+bytes, max(most, bytes)
	}
	return sum-most <= b.limit/2
}

// add is called with b.mu held.
func (b *Budget) add(a *Account, use Use, bytes int) {
	b.used += bytes
	if !use.isRows() {
		return
	}
	b.rows[a] += bytes
	if b.rows[a] == 0 {
		delete(b.rows, a)
	}
}

// watch has a woken at each release, until giveUp.
func (b *Budget) watch(a *Account) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting[a] = struct{}{}
}

func (b *Budget) giveUp(a *Account) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.waiting, a)
}

// release takes a negative number for memory that is in use without a reservation.
func (b *Budget) release(from *Account, use Use, bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.add(from, use, -bytes)
	if bytes > 0 {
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
	granted, err := a.try(use, more)
	if granted || err != nil {
		return err
	}
	b.watch(a)
	defer b.giveUp(a)
	decided := func() bool {
		if !granted && err == nil {
			granted, err = a.try(use, more)
		}
		return granted || err != nil
	}
	a.waiter.WaitAtMost(b.wait, decided)
	if !decided() {
		return b.errExhausted()
	}
	return err
}

// Grow reserves more bytes for rows that are about to arrive, until Shrink. It is for the event loop, and never waits.
// A caller that gets neither the bytes nor an error asks again later, and says for how long it has been asking.
func (a *Account) Grow(bytes int, waited time.Duration) (granted bool, err error) {
	granted, err = a.try(answers, bytes)
	if !granted && err == nil && waited >= a.budget.wait {
		err = a.budget.errExhausted()
	}
	return granted, err
}

// Shrink releases bytes that Grow has reserved, unless Close has.
func (a *Account) Shrink(bytes int) { a.Set(answers, Free+a.has[answers]-bytes) }

// try reserves more bytes if they fit. With an error, no wait would help.
func (a *Account) try(use Use, more int) (granted bool, err error) {
	b := a.budget
	if needed := a.total() + more; needed > b.limit {
		cure := "Send less at a time, or raise postgres.max_memory."
		if use == answers {
			cure = "Read large rows by their shard key, or raise postgres.max_memory."
		}
		return false, sqlerr.Refuse(sqlerr.LimitExceeded, cure,
			"the statement needs about %d MiB in the sidecar, whose limit is %d MiB", needed>>20+1, b.limit>>20)
	}
	if !b.take(a, use, more) {
		return false, a.waiter.Interrupted()
	}
	a.has[use] += more
	return true, nil
}

func (b *Budget) errExhausted() error {
	return sqlerr.Refuse(sqlerr.OutOfMemory, "Repeat the statement, or raise postgres.max_memory.",
		"other statements have used the sidecar's %d MiB for longer than query_wait (%v)", b.limit>>20, b.wait)
}

// Set records what a use takes now. It never waits, and is for memory that is released or was reserved under another
// use.
func (a *Account) Set(use Use, bytes int) {
	if less := a.has[use] - max(bytes-Free, 0); less != 0 {
		a.has[use] -= less
		a.budget.release(a, use, less)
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
