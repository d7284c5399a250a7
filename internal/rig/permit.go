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

// Alone is Permit for a test that needs the whole machine. It waits until no other test of the run has a permit, and
// keeps them all. Call it after t.Parallel, so that the package's other tests go on meanwhile. Only one package may
// call it, since a test binary keeps a slot until it ends.
func Alone(t testing.TB) {
	t.Helper()
	runOf(t).permits.acquireAll(t)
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
	p.hold(t, slot, release)
	if name == "" { // a subtest of a holder must not wait for a lock that its ancestor has
		release, err := p.dir.Throttle(slots.Overloaded)
		Must(t, err)
		t.Cleanup(release)
		logTime(t)
	}
	return slot
}

// logTime tells the runner how long a test goes on from now.
func logTime(t testing.TB) {
	if _, isTest := t.(*testing.T); isTest { // a benchmark always prints its log
		began := time.Now()
		t.Cleanup(func() { t.Logf("%s%v", slots.HeldPrefix, time.Since(began).Round(time.Millisecond)) })
	}
}

// hold records a test's slot until the test ends.
func (p *permits) hold(t testing.TB, slot int, release func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.holders[t.Name()] = newPermit(slot)
	t.Cleanup(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.holders, t.Name())
		release()
	})
}

// acquireAll gives the test the binary's slot and all others. It keeps none while it waits, or the rest of the run
// would have ever fewer.
func (p *permits) acquireAll(t testing.TB) {
	t.Helper()
	binary, name := p.nearest(t.Name())
	if name != "" {
		t.Fatalf("rig.Alone comes too late: %s already has a permit", name)
	}
	for ; ; time.Sleep(10 * slots.PollInterval) {
		binary.lent <- struct{}{}
		release, err := p.dir.TryAcquireMany(slots.Count() - 1)
		if release != nil {
			p.hold(t, binary.slot, func() { release(); <-binary.lent })
			logTime(t)
			return
		}
		<-binary.lent
		Must(t, err)
	}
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
