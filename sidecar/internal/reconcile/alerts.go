package reconcile

import (
	"sync"
	"time"

	"ringside/cache"
	"ringside/membership"
	"ringside/sidecar/topology"
)

// An idle sidecar's probes are brief (cacheprobe.Options). They do not try a write, and seldom ask for the server's
// role. Yet a server that refuses writes goes down only by the votes of most sidecars. So the pollers always probe in
// full, and gossip an alert when they find what a brief probe would miss. All sidecars then probe that server in full.

// fullHold is how long probes stay full after the last reason for it. It covers the time in which a new role guard
// connects, and the spreading of an alert.
const fullHold = 2 * time.Second

// Alerts holds what gossip means for the probes. Set the exported fields before use. Safe for concurrent use.
type Alerts struct {
	Members func() []membership.Member
	// Polls reports whether this sidecar is one of the pollers.
	Polls func() bool

	mu    sync.Mutex
	heard *gossiped // nil: gossip has changed since it was read
}

// gossiped is an immutable summary of gossip.
type gossiped struct {
	poller   bool
	sidecars int             // the live ones
	said     map[string]bool // the votes and remarks of the live peers
}

// OnGossip is to be called when a sidecar joins, leaves or changes its votes.
func (a *Alerts) OnGossip() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.heard = nil
}

func (a *Alerts) current() *gossiped {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.heard == nil {
		a.heard = summarize(a.Members(), a.Polls())
	}
	return a.heard
}

func summarize(members []membership.Member, poller bool) *gossiped {
	g := &gossiped{poller: poller, said: map[string]bool{}}
	for _, m := range members {
		if m.State != membership.Alive {
			continue
		}
		g.sidecars++
		for _, vote := range m.Votes {
			g.said[vote] = g.said[vote] || !m.Self
		}
	}
	return g
}

// callsForFull reports whether this sidecar is to probe a server in full on behalf of the others.
func (g *gossiped) callsForFull(server string) bool {
	return g.poller || g.said[server] || g.said[alertRemark(server)]
}

// isAlarming reports whether a probe has found what a brief one misses, or finds late. before is what was known.
func (p probe) isAlarming(before cache.Facts) bool {
	if p.health.Refuses != "" || cache.Answered(p.err) {
		return true
	}
	now := p.facts
	sameProcess := p.hasFacts && now.RunID == before.RunID
	sameData := now.ReplID == before.ReplID && now.Replicated == before.Replicated && now.AOF == before.AOF
	return sameProcess && (!sameData || now.Fitness != before.Fitness)
}

// depth decides whether the probes of one server may be brief. It is pure: time is given to it.
type depth struct {
	topology    *topology.Topology // at the last probe
	roleChanges int                // likewise
	fullUntil   time.Time
}

// mayBeBrief decides for the probe p, which is about to be sent. called says that there is another reason for a full
// one. Only a full probe restores the trust that a new topology or a change of role has revoked.
func (d *depth) mayBeBrief(t *topology.Topology, p probe, called bool) bool {
	changed := t != d.topology || p.roleChanges != d.roleChanges
	d.topology, d.roleChanges = t, p.roleChanges
	if called || changed || t.Changing() {
		d.fullUntil = p.began.Add(fullHold)
	}
	return !p.began.Before(d.fullUntil)
}
