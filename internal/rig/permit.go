package rig

import (
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig/internal/slots"
)

// Permit waits until the limit on running clusters lets the test go on. The permit lasts until the test ends. The rig
// calls Permit before it starts anything; a test calls it for a cluster that it builds from parts of the product.
func Permit(t testing.TB) {
	t.Helper()
	runOf(t).permits.acquire(t)
}

// Busy is Permit for a test that keeps the processors busy. One such test runs at a time in the whole run. The test
// must call it before it, or its parent, has a permit.
func Busy(t testing.TB) {
	t.Helper()
	r := runOf(t)
	if _, name := r.permits.nearest(t.Name()); name != "" {
		t.Fatalf("rig.Busy comes too late: %s already has a permit", name)
	}
	release, err := r.dir.Lock("busy")
	Must(t, err)
	t.Cleanup(release)
	r.permits.acquire(t)
}

// permits gives each test a slot of the run. A test borrows the slot of its nearest ancestor that has one, where the
// binary is the ancestor of all. If a sibling has borrowed that, the test takes whichever comes first: that slot, or a
// free one. So every holder can finish without a further slot, and the tests cannot deadlock.
type permits struct {
	dir     slots.Dir
	polling chan struct{} // full while a test looks for a free slot, so that hundreds do not

	mu      sync.Mutex
	holders map[string]*permit // by the test's name; the binary's is ""
}

type permit struct {
	slot int
	lent chan struct{} // full while a subtest has the slot
}

func newPermit(slot int) *permit { return &permit{slot, make(chan struct{}, 1)} }

func newPermits(dir slots.Dir, slot int) *permits {
	return &permits{dir: dir, polling: make(chan struct{}, 1), holders: map[string]*permit{"": newPermit(slot)}}
}

// nearest returns the permit of a test, or else of its nearest ancestor, and its holder's name.
func (p *permits) nearest(name string) (*permit, string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.holders[name] == nil {
		name = name[:max(0, strings.LastIndexByte(name, '/'))]
	}
	return p.holders[name], name
}

// acquire returns the test's slot. The first call must come from the test's own goroutine.
func (p *permits) acquire(t testing.TB) int {
	t.Helper()
	ancestor, name := p.nearest(t.Name())
	if name == t.Name() {
		return ancestor.slot
	}
	slot, release, err := p.wait(ancestor)
	Must(t, err)
	p.mu.Lock()
	p.holders[t.Name()] = newPermit(slot)
	p.mu.Unlock() // the tests that Throttle waits for need it
	t.Cleanup(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.holders, t.Name())
		release()
	})
	if name == "" && soaking() { // a subtest of a holder must not wait for a lock that its ancestor has
		release, err := p.dir.Throttle(slots.Overloaded)
		Must(t, err)
		t.Cleanup(release)
	}
	return slot
}

func (p *permits) wait(ancestor *permit) (slot int, release func(), err error) {
	giveBack := func() { <-ancestor.lent }
	select {
	case ancestor.lent <- struct{}{}:
		return ancestor.slot, giveBack, nil
	default:
	}
	select {
	case ancestor.lent <- struct{}{}:
		return ancestor.slot, giveBack, nil
	case p.polling <- struct{}{}:
		defer func() { <-p.polling }()
	}
	for {
		select {
		case ancestor.lent <- struct{}{}:
			return ancestor.slot, giveBack, nil
		case <-time.After(slots.PollInterval):
		}
		if slot, release, err := p.dir.TryAcquire(); release != nil || err != nil {
			return slot, release, err
		}
	}
}
