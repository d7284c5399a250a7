package reconcile

import (
	"maps"
	"strings"
	"time"
)

// pending tracks how long each change has been due, across the passes of one loop. See wait.Turns.
type pending struct {
	now   time.Time            // the start of this pass
	since map[string]time.Time // when each change became due
	due   map[string]bool      // the changes that are due in this pass
	retry time.Duration        // the extra pause after this pass, if something failed
}

// begin starts a pass.
func (p *pending) begin(now time.Time) { p.now, p.due, p.retry = now, map[string]bool{}, 0 }

// dueFor records that a change of the given kind is due for these servers, and returns how long it has been due.
func (p *pending) dueFor(kind string, servers []string) time.Duration {
	key := kind + " " + strings.Join(servers, " ")
	p.due[key] = true
	if p.since[key].IsZero() {
		p.since[key] = p.now
	}
	return p.now.Sub(p.since[key])
}

// end ends a pass, and forgets the changes that were not due in it.
func (p *pending) end() {
	maps.DeleteFunc(p.since, func(key string, _ time.Time) bool { return !p.due[key] })
}
