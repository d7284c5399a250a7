package membership

import (
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

// delegate is what memberlist calls. It is a type of its own so that these methods are not part of Gossip's interface. Invariant I1 holds for each:
// memberlist's locks may be held, so it takes mu for a moment and calls nothing.
type delegate struct{ g *Gossip }

var (
	_ memberlist.Delegate         = delegate{}
	_ memberlist.EventDelegate    = delegate{}
	_ memberlist.ConflictDelegate = delegate{}
	_ memberlist.MergeDelegate    = delegate{}
	_ memberlist.AliveDelegate    = delegate{}
)

// NodeMeta implements memberlist.Delegate.
func (d delegate) NodeMeta(limit int) []byte {
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	meta, err := d.g.tab.ownMeta().encode()
	if err != nil || len(meta) > limit {
		return nil // cannot be: Run has validated it, and maxMeta is half the limit
	}
	return meta
}

// NotifyMsg implements memberlist.Delegate. The slice is memberlist's again afterwards, calls come concurrently and in any order.
func (d delegate) NotifyMsg(b []byte) {
	g := d.g
	m, err := decodeMessage(b)
	if err != nil {
		g.dropped(err)
		return
	}
	g.met.received.WithLabelValues(kindName(m.kind)).Inc()
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, r := range m.records {
		g.hear(r, now)
	}
	if m.kind != kindHints && !g.heeds(m.kind, m.records[0]) {
		g.met.dropped.WithLabelValues("not_admitted").Inc()
		return
	}
	switch m.kind {
	case kindTopology:
		p := parcel{from: m.records[0].Name, hint: m.records[0].Hint, body: slices.Clone(m.body)}
		if g.box.put(p) {
			g.met.dropped.WithLabelValues("mailbox_full").Inc()
		}
		g.deliverNow.Wake()
	case kindRequest:
		g.answer(m.records[0].Name, now)
	case kindQuery:
		g.heardQuery(m)
	case kindAnswer:
		g.heardAnswer(m)
	}
}

// GetBroadcasts implements memberlist.Delegate.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	msg := g.queue.take(min(limit-overhead, maxPacket), max(g.leaveTimes, transmissions(g.tab.count(Alive))), g.tab.latest)
	if msg == nil {
		return nil
	}
	g.met.sent.WithLabelValues(kindName(kindHints)).Inc()
	return [][]byte{msg}
}

// LocalState implements memberlist.Delegate: everybody's latest record, built beforehand by the spread loop.
func (d delegate) LocalState(bool) []byte { return *d.g.state.Load() }

// MergeRemoteState implements memberlist.Delegate.
func (d delegate) MergeRemoteState(b []byte, _ bool) {
	m, err := decodeMessage(b)
	if err == nil && m.kind != kindHints {
		err = errKind
	}
	if err != nil {
		d.g.dropped(err)
		return
	}
	d.g.met.received.WithLabelValues("state").Inc()
	now := time.Now()
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	for _, r := range m.records {
		d.g.hear(r, now)
	}
}

// NotifyJoin implements memberlist.EventDelegate. It is called for ourselves too, inside memberlist.Create.
func (d delegate) NotifyJoin(n *memberlist.Node) { d.seen(n) }

// NotifyUpdate implements memberlist.EventDelegate.
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.seen(n) }

// NotifyAlive implements memberlist.AliveDelegate: memberlist ignores the alive message if it returns an error.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	s := sightingOf(n)
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	return d.g.screen(s, time.Now())
}

func sightingOf(n *memberlist.Node) sighting {
	return sighting{name: n.Name, ip: slices.Clone(n.Addr), port: n.Port, pmax: n.PMax, meta: decodeMeta(n.Meta)}
}

func (d delegate) seen(n *memberlist.Node) {
	s := sightingOf(n)
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return
	}
	now := time.Now()
	if s.name == g.cfg.Name {
		g.announced, s.meta = s.meta, g.tab.ownMeta() // SetCluster may be ahead of memberlist
	} else if err := g.admit(s.meta); err != nil {
		g.suspend(s, err, now)
		return
	}
	g.accept(s, now)
}

// accept enters an admitted sidecar in the table. Called with mu held, also from delegates.
func (g *Gossip) accept(s sighting, now time.Time) {
	delete(g.suspended, s.name)
	delete(g.refusals, s.key())
	h := g.tab.seen(s, now)
	if g.askedEarly[s.name] {
		delete(g.askedEarly, s.name)
		g.answer(s.name, now)
	}
	g.learnt(s.name, h)
}

// NotifyLeave implements memberlist.EventDelegate: the member left or died. The node's State does not tell which (memberlist keeps
// another copy); the member's last record does.
func (d delegate) NotifyLeave(n *memberlist.Node) {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return
	}
	delete(g.suspended, n.Name)
	if g.tab.gone(n.Name, time.Now()) {
		g.changed()
	}
}

// NotifyConflict implements memberlist.ConflictDelegate: another address claims the name of a member that is not known to be gone.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	g := d.g
	g.met.conflicts.Inc()
	if existing.Name != g.cfg.Name {
		return // memberlist has logged it; the one whose name it is acts
	}
	addr, ok := netip.AddrFromSlice(other.Addr)
	if !ok {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped || other.Port == g.port && g.ip.Equal(other.Addr) {
		return
	}
	g.rival = &rival{addr: netip.AddrPortFrom(addr.Unmap(), other.Port), meta: decodeMeta(other.Meta)}
	g.guardNow.Wake()
}

// NotifyMerge implements memberlist.MergeDelegate: the members that a peer listed in a join. The entry under our name
// shows whether that peer takes it for ours; while it does not, a former life of ours is not forgotten yet, and we join again soon.
func (d delegate) NotifyMerge(peers []*memberlist.Node) error {
	g := d.g
	if err := g.screenJoin(peers); err != nil {
		return err
	}
	for _, n := range peers {
		if n.Name != g.cfg.Name {
			continue
		}
		g.mu.Lock()
		g.disputed = n.State != memberlist.StateLeft && (n.Port != g.port || !net.IP.Equal(n.Addr, g.ip))
		g.mu.Unlock()
		return nil
	}
	g.mu.Lock()
	g.disputed = false
	g.mu.Unlock()
	return nil
}
