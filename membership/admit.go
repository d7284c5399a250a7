package membership

import (
	"time"

	"github.com/hashicorp/memberlist"
)

// admit asks the owner about a peer.
func (g *Gossip) admit(peer Meta) error {
	if g.cb.Admit == nil {
		return nil
	}
	return g.cb.Admit(peer)
}

// isLiveMember reports whether s has the name and the address of a live member, this sidecar included. Called with mu
// held.
func (g *Gossip) isLiveMember(s sighting) bool {
	if s.name == g.cfg.Name {
		return s.port == g.port && s.ip.Equal(g.ip)
	}
	m := g.tab.members[s.name]
	return m != nil && m.state == Alive && s.port == m.port && s.ip.Equal(m.ip)
}

// screen decides whether memberlist may take an alive message (invariant I6). Called with mu held, from delegates.
//
// Messages about live members pass whatever their meta is. They refute suspicions, they make memberlist outbid our own
// former life, and only memberlist can tell a stale one from news. delegate.seen judges those that are news.
func (g *Gossip) screen(s sighting, now time.Time) error {
	if g.isLiveMember(s) {
		return nil
	}
	err := g.admit(s.meta)
	if err != nil {
		g.refusals.add(s.key(), err, now)
	}
	return err
}

// screenJoin refuses a join with a peer that lists only refused sidecars as alive. memberlist screens only the alive
// entries of a list, and would apply another cluster's dead ones to our members of the same names.
func (g *Gossip) screenJoin(peers []*memberlist.Node) error {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	var refused error
	admitted := false
	for _, n := range peers {
		s := sightingOf(n)
		if n.State != memberlist.StateAlive {
			continue
		}
		if err := g.screen(s, now); err != nil {
			refused = err
		} else if s.name != g.cfg.Name || !g.isLiveMember(s) { // that the peer lists us says nothing about it
			admitted = true
		}
	}
	if admitted {
		return nil
	}
	return refused
}

// heeds reports whether a topology or a request from that process counts. Called with mu held, from delegates.
func (g *Gossip) heeds(kind byte, from record) bool {
	m := g.tab.members[from.Name]
	switch {
	case g.cb.Admit == nil:
		return true
	case kind == kindRequest && (m == nil || m.state != Alive):
		return true // answer puts it off until the sender is admitted
	}
	return g.isAdmitted(m) && m.meta.Boot == from.Boot
}

// maySend reports whether a member may have our topology.
func (g *Gossip) maySend(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.isAdmitted(g.tab.members[name])
}

// isAdmitted asks Admit anew, since the review loop sees a changed answer only a moment later. Called with mu held.
func (g *Gossip) isAdmitted(m *member) bool {
	return m != nil && !m.suspended && g.admit(m.meta) == nil
}
