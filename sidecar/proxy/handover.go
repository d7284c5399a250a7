package proxy

import (
	"slices"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/nearcache"
	"ringside/ring"
	"ringside/sidecar/internal/vnodetable"
	"ringside/sidecar/topology"
)

// A cache server that has lost vnodes still holds their plain keys, and it decides itself, by its marker, who serves them: see topology.Step.
//
//	open       the former owner, as before
//	held       nobody: commands wait until the marker says more
//	handed     the new owner; in format 1 once it is settled that the former one does not have the key: see settle.go
//	cancelled  the former owner
//
// Whoever drives the hand-over takes the next step when no connection to the former owner hinders it by its name (topology.Caller): all
// that is sent by what counted before is sent by connections whose name says so, and a name is changed only behind what was sent. So a
// worker may take the marker that it has read last for true, however old that is.

// ringChange follows the hand-overs of plain keys for one worker. Its state outlasts a gate, which belongs to one
// topology.
type ringChange struct {
	gate       *gate // while plain keys are handed over; nil: none are
	worker     *worker
	lost       lost
	settler    settler
	callingOff map[*client]bool // commands that wait for data and are to be begun anew
}

// gate keeps plain keys where they belong while servers hand them over. A worker has one only while that is so: otherwise a request
// pays for a look whether there is one.
type gate struct {
	worker    *worker
	handovers []*handover // as in the topology
	waiting   map[*client]*hold
	timer     *evloop.Timer
	keys      [][]byte // of the command being admitted
	unsettled []unsettled
}

// handover is one hand-over as one worker sees it.
type handover struct {
	topology.Handover
	server  uint16 // index of From in the topology
	step    topology.Step
	polled  int64 // worker.now when the marker was asked for
	settled map[string]struct{}
	bytes   int // of the keys in settled
	// settling are the keys of which it is being found out.
	settling map[string]*settling
}

const (
	// The marker is asked for this often until all is handed, then as often as lookRarely says.
	lookOften  = 25 * time.Millisecond
	lookRarely = time.Second
)

// lost is what a worker knows of servers that were lost with their keys.
type lost struct {
	by    *topology.Topology // which was looked at last
	until int64              // worker.now
}

// openGate gives the worker the gate that its topology calls for, and none when it calls for none. What waits at the old gate has to be woken
// once all else knows of the topology.
func (rc *ringChange) openGate() {
	w := rc.worker
	t, old := w.routes.topology, rc.gate
	if old != nil {
		old.timer.Stop()
	}
	if losesKeys(rc.lost.by, t) {
		rc.lost.until = w.now + int64(w.waits.lose)
	}
	rc.lost.by = t
	if !rc.needsGate() {
		rc.gate = nil
		return
	}
	g := &gate{worker: w, waiting: map[*client]*hold{}}
	for _, h := range t.Handovers {
		// The step stays. What was settled is not so any more: it may have another new owner.
		mine := &handover{Handover: h, server: uint16(t.CacheIndex(h.From)), settled: map[string]struct{}{}, settling: map[string]*settling{}}
		if old != nil {
			if i := slices.IndexFunc(old.handovers, func(o *handover) bool { return o.From == h.From && o.Since == h.Since }); i >= 0 {
				mine.step = old.handovers[i].step
			}
		}
		g.handovers = append(g.handovers, mine)
	}
	rc.gate = g
	if old != nil {
		// What waits is looked at anew, with what it has waited already.
		for cl, h := range old.waiting {
			g.waiting[cl] = &hold{since: h.since, call: h.call, opening: h.opening}
		}
	}
	g.timer = w.loop.AfterFunc(0, g.tick)
}

// needsGate reports whether plain keys are changing servers. A change of a near prefix holds no command back, but it
// needs the gate's timer to get the connections renamed.
func (rc *ringChange) needsGate() bool {
	w := rc.worker
	t := w.routes.topology
	return len(t.Handovers) > 0 || rc.lost.until > w.now || t.NearUnsettled(nearcache.Plain) != 0
}

// awaitsNames reports whether a change waits for the connections to a server to name the worker's topology.
func (rc *ringChange) awaitsNames(server string) bool {
	return rc.gate.handsOver(server) || rc.gate != nil && rc.worker.routes.topology.NearUnsettled(nearcache.Plain) != 0
}

// losesKeys reports whether keys went down with their server by t that by the topology before, nil if there was none, had not. Where there is no catalog both may be of one epoch, and replace
// the same one.
func losesKeys(before, t *topology.Topology) bool {
	if t.FormerEpoch() == 0 {
		return false
	}
	same := before != nil && before.FormerEpoch() == t.FormerEpoch()
	for v := range ring.Vnodes {
		if t.Lost(uint16(v)) && !(same && before.Lost(uint16(v))) {
			return true
		}
	}
	return false
}

// wakeAll has everything that waits looked at again.
func (g *gate) wakeAll() {
	for cl, h := range g.waiting {
		h.wake(cl)
	}
}

// owners returns the owner of each vnode's plain keys, by which the worker routes them.
func (g *gate) owners(t *topology.Topology) []uint16 {
	owners := slices.Clone(t.PlainTable())
	for v := range owners {
		if n := t.HandoverOf(uint16(v)); n >= 0 && g.handovers[n].step != topology.Handed {
			owners[v] = g.handovers[n].server
		}
	}
	return owners
}

// copiesFirst reports whether hand-overs copy all keys before they switch, as those of format 2 do. A new owner then
// has copies that do not count before the switch, and a former owner has old values after it.
func (g *gate) copiesFirst() bool { return g.worker.routes.topology.Format() > topology.Format1 }

// counts reports whether a name of this route on the server of this index can be the key itself, rather than such a
// copy or an old value. A hold sees only replies to what was sent before it: see lookAtAll.
func (g *gate) counts(to route, server int) bool {
	h := g.of(to)
	switch {
	case h == nil:
		return true
	case h.step == topology.Handed:
		return server != int(h.server)
	}
	return server == int(h.server)
}

// of returns the hand-over of a route, if there is one that copies first.
func (g *gate) of(to route) *handover {
	if g == nil || !g.copiesFirst() {
		return nil
	}
	return g.worker.change.handoverOf(to)
}

// steps sums up how far such hand-overs are, and reports whether one of them is held.
func (g *gate) steps() (sum int, held bool) {
	if g == nil || !g.copiesFirst() {
		return 0, false
	}
	for _, h := range g.handovers {
		sum, held = sum+int(h.step), held || h.step == topology.Held
	}
	return sum, held
}

// tick looks for news, and for what has waited too long.
func (g *gate) tick() {
	w := g.worker
	w.turn()
	if w.change.gate != g {
		return // turn has opened another one
	}
	if !w.change.needsGate() {
		w.change.gate = nil
		g.wakeAll()
		return
	}
	for _, h := range g.handovers {
		every := lookOften
		if h.step >= topology.Handed {
			every = lookRarely
		}
		if w.now-h.polled >= int64(every) {
			h.polled = w.now
			g.poll(h)
		}
	}
	for cl, h := range g.waiting {
		if h.late(w.now, w.waits) {
			h.wake(cl)
		}
	}
	for cl := range w.change.callingOff {
		w.change.unblock(cl)
	}
	w.hub.nameFeeds()
	g.timer.Reset(lookOften)
}

// poll asks a former owner for its marker. One that cannot be reached is asked by every new connection.
func (g *gate) poll(h *handover) {
	u, err := g.source(h)
	if err == nil && u.ready && !u.polling {
		u.polling = true
		u.ask(stepMarker, "GET", topology.MarkerName)
	}
}

// source returns the worker's connection to a former owner: one that is ready, if there is any.
func (g *gate) source(h *handover) (*upstream, error) {
	both := &g.worker.routes.upstreams[h.server]
	u := both[0]
	if !u.ready && both[1].ready {
		u = both[1]
	}
	return u, u.room()
}

// heard takes what a cache server's marker says. The process must be the one that the topology names.
func (rc *ringChange) heard(server string, m topology.Marker) {
	w := rc.worker
	if m.Epoch > w.epoch() {
		w.server.newerEpoch(m.Epoch)
	}
	if rc.gate == nil {
		return
	}
	moved := false
	for _, h := range rc.gate.handovers {
		if step := m.Steps[h.Since]; h.From == server && step > h.step && h.step != topology.Handed {
			h.step = step
			moved = true
		}
	}
	if !moved {
		return
	}
	w.routePlain()
	rc.renameAll(server)
	w.keysMoved()
	w.openings.reopen()
	w.hub.ringChanged()
	rc.gate.wakeAll()
}

// reached has what waits looked at again when a former owner can be asked now, or not any more.
func (rc *ringChange) reached(server string) {
	if rc.gate.handsOver(server) {
		rc.gate.wakeAll()
	}
}

// routePlain works out anew which server each plain key is sent to, and who holds any.
func (w *worker) routePlain() {
	t := w.routes.topology
	if w.change.gate == nil || len(w.change.gate.handovers) == 0 {
		w.routes.placement = w.server.tablesOf(t).owners
	} else {
		owners := w.change.gate.owners(t)
		w.routes.placement = vnodetable.Pack(func(v uint16) uint16 { return owners[v] })
	}
	w.routes.owners = nil
	for i, n := range ring.Counts(t.PlainTable(), len(t.Caches)) {
		if n > 0 || w.change.gate.handsOver(t.Caches[i].Name) {
			w.routes.owners = append(w.routes.owners, uint16(i))
		}
	}
	w.wholes.reroute()
}

// reviewAll brings all connections in line with a new topology.
func (w *worker) reviewAll() {
	for _, u := range w.upstreams {
		u.review()
	}
	for _, cl := range w.roster.clients {
		if s := cl.session; s != nil && s.own != nil {
			s.own.review()
		}
	}
}

// callerAt is what the worker's connections to a server say of themselves.
func (rc *ringChange) callerAt(server string) topology.Caller {
	w := rc.worker
	c := topology.Caller{Sidecar: w.server.cfg.Name, Epoch: w.epoch()}
	if rc.gate != nil {
		for _, h := range rc.gate.handovers {
			if h.From == server && h.step >= topology.Held {
				c.Held = append(c.Held, h.Since)
			}
		}
	}
	slices.Sort(c.Held)
	return c
}

// renameAll brings the names of all connections to a server up to date, those of single clients too.
func (rc *ringChange) renameAll(server string) {
	w := rc.worker
	for key, u := range w.upstreams {
		if key.name == server {
			u.rename()
		}
	}
	for _, cl := range w.roster.clients {
		if s := cl.session; s != nil && s.own != nil && s.own.name == server {
			s.own.rename()
		}
	}
}

// handsOver reports whether a server has anything to hand over.
func (g *gate) handsOver(server string) bool {
	return g != nil && slices.ContainsFunc(g.handovers, func(h *handover) bool { return h.From == server })
}
