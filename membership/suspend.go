package membership

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"ringside/internal/wait"
)

const (
	// refusalGrace is how long a member stays alive while Admit refuses it. The sidecars of a cluster change their
	// format one after the other, and refuse each other meanwhile.
	refusalGrace = time.Minute
	// reviewEvery is how often Admit is asked about the members again: the owner does not say when its answer changes.
	reviewEvery = 400 * time.Millisecond
)

// suspension is a process that memberlist holds alive and Admit refuses (invariant I6).
type suspension struct {
	sighting
	since    time.Time
	expelled bool // the table has given it up, and mutingTransport makes memberlist follow
}

// suspend takes in that Admit refuses a process that memberlist holds alive. Called with mu held, also from delegates.
func (g *Gossip) suspend(s sighting, why error, now time.Time) {
	g.refusals.add(s.key(), why, now)
	g.learnt(s.name, g.tab.suspend(s.name))
	held, ok := g.suspended[s.name]
	if !ok {
		held.since = now
	}
	held.sighting = s
	wasAdmitted := g.isLiveMember(s) && g.tab.members[s.name].meta.Boot == s.meta.Boot
	held.expelled = !wasAdmitted || now.Sub(held.since) > g.grace
	g.suspended[s.name] = held
	if held.expelled && g.tab.gone(s.name, now) {
		g.changed()
	}
}

// review applies Admit's present answers to the members and logs refusals, until ctx ends.
func (g *Gossip) review(ctx context.Context) error {
	if g.cb.Admit == nil {
		return nil
	}
	tick := wait.NewTicker(reviewEvery)
	defer tick.Stop()
	var warned time.Time
	for wait.Tick(ctx, tick.C) {
		g.reviewMembers()
		if time.Since(warned) >= logEvery && g.warnOfRefusals() {
			warned = time.Now()
		}
	}
	return nil
}

func (g *Gossip) reviewMembers() {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, held := range slices.Collect(maps.Values(g.suspended)) {
		if err := g.admit(held.meta); err != nil {
			g.suspend(held.sighting, err, now)
		} else {
			g.accept(held.sighting, now)
		}
	}
	for _, m := range g.tab.peers() {
		if err := g.admit(m.meta); err != nil && !m.suspended {
			g.suspend(m.sighting(), err, now)
		}
	}
}

// mutingTransport sends nothing to expelled processes. memberlist cannot be told to drop a member, and keeps it, and
// its name taken, for as long as any process answers probes by that name. Joins name no member, so they pass.
type mutingTransport struct {
	memberlist.NodeAwareTransport
	g *Gossip
}

var errExpelled = errors.New("the sidecar there is not admitted")

func (t mutingTransport) muted(a memberlist.Address) bool {
	t.g.mu.Lock()
	defer t.g.mu.Unlock()
	held := t.g.suspended[a.Name]
	return held.expelled && held.key().addr == a.Addr
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t mutingTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if t.muted(a) {
		return time.Now(), nil // an error would end the probe without a suspicion
	}
	return t.NodeAwareTransport.WriteToAddress(b, a)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t mutingTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.muted(a) {
		return nil, errExpelled
	}
	return t.NodeAwareTransport.DialAddressTimeout(a, timeout)
}
