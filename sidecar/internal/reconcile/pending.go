package reconcile

import (
	"maps"
	"strings"
	"time"
)

// pending remembers since when each thing has been to be done.
type pending struct {
	now   time.Time
	since map[string]time.Time
	seen  map[string]bool
	retry time.Duration // how long to wait because something failed
}

func (p *pending) begin(now time.Time) { p.now, p.seen, p.retry = now, map[string]bool{}, 0 }

// of returns for how long what has been to be done to these servers.
func (p *pending) of(what string, servers []string) time.Duration {
	key := what + " " + strings.Join(servers, " ")
	p.seen[key] = true
	if p.since[key].IsZero() {
		p.since[key] = p.now
	}
	return p.now.Sub(p.since[key])
}

// end forgets what is not to be done any more.
func (p *pending) end() {
	maps.DeleteFunc(p.since, func(key string, _ time.Time) bool { return !p.seen[key] })
}
