package cache

import (
	"math"

	"ringside/internal/panics"
)

// failOnPanic is deferred by fly. After a panic it fails the flights of the group that have no result yet, since later
// readers of their rows would join them and wait in vain. Their leases expire.
func (c *Cache) failOnPanic(group []*flight, lead *call) {
	p := panics.From(recover())
	if p == nil {
		return
	}
	c.panics.Report(p)
	var failed []landing
	var listening []*flight
	c.mu.Lock()
	for _, f := range group {
		if len(f.waiters) == 0 || f.lead.call != lead { // it has ended, or another goroutine repeats it
			continue
		}
		if failed = append(failed, landing{f, Result{Err: p}, math.MaxUint64}); f.listening {
			listening = append(listening, f)
		}
	}
	c.mu.Unlock()
	c.rouse(listening)
	c.land(failed)
}
