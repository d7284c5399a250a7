package proxy

import (
	"slices"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/keyplace"
	"ringside/internal/twempool"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/vnodetable"
	"ringside/sidecar/topology"
)

// tracker serves the tracking clients of one worker: see tracking.go. It is active from the first CLIENT TRACKING ON
// until it has had no client for trackerLinger. Otherwise it has no connection and no timer.
type tracker struct {
	call    trackedCall
	worker  *worker
	clients map[*tracking]struct{}
	table   claimTable
	// maxBytes bounds the table. maxKeys is the sidecar's tracking-table-max-keys, of which each loop has a share.
	maxBytes, maxKeys int
	links             map[linkKey]*link
	arming            *request // takes the replies to the commands that arm
	bcast             broadcast

	timer    *evloop.Timer // nil: not active
	beaten   int64         // worker.now at the last heartbeat
	lastUsed int64         // worker.now when it was last seen to have a client

	// What the clients' values were read by.
	placement placement
	keyspaces []*keyspace.Keyspace
	shards    map[string]shardState
}

const (
	// trackerLook is how often the shards' views and the keyspaces are compared with those seen last.
	trackerLook = 100 * time.Millisecond
	// trackerBeat is how often connections that carry tracking are pinged, and lost links are opened again.
	trackerBeat = time.Second
	// trackerLinger keeps the links open for applications whose connections come and go.
	trackerLinger = 10 * time.Second
)

func (k *tracker) init(w *worker) {
	*k = tracker{
		worker: w, clients: map[*tracking]struct{}{}, links: map[linkKey]*link{},
		maxBytes: trackingBytes / w.server.cfg.Loops, maxKeys: defaultTrackingKeys, arming: errand(armingReplies{}),
	}
}

// turnOn turns a client's tracking on or changes its options, and calls done when its reads can be tracked. target is
// the worker of the client that o redirects to.
func (k *tracker) turnOn(cl *client, o trackingOptions, target *worker, done func(error)) {
	t := cl.tracking()
	var was *trackingOptions
	if t != nil {
		was = &t.trackingOptions
	}
	o, err := mergeOptions(was, o)
	if err != nil {
		done(err)
		return
	}
	if t == nil {
		t = &tracking{client: cl, starting: true}
		cl.needSession().tracking, k.clients[t] = t, struct{}{}
	}
	t.trackingOptions, t.target, t.broken = o, target, false
	k.activate()
	if t.bcast {
		k.addBroadcast(t)
	}
	k.reviewLinks()
	k.roundTrip(0, (*link).isPromising, func() {
		err := k.refusal()
		if err != nil && t.starting {
			k.turnOff(cl)
		} else {
			err = nil // the client has tracking already, and reads from that server are invalidated at once
		}
		t.starting = false
		done(err)
	})
}

// turnOff ends a client's tracking, if it has any.
func (k *tracker) turnOff(cl *client) {
	t := cl.tracking()
	if t == nil {
		return
	}
	k.table.removeAll(t)
	delete(k.clients, t)
	delete(k.bcast.clients, t)
	cl.session.tracking = nil
}

func (k *tracker) activate() {
	w := k.worker
	k.lastUsed = w.now
	if k.timer != nil {
		return
	}
	k.timer, k.beaten = w.loop.AfterFunc(trackerLook, k.look), w.now
	k.placement, k.keyspaces, k.shards = k.placementNow(), w.server.keyspaces.Keyspaces(), k.shardStates()
}

// look is the tracker's periodic work.
func (k *tracker) look() {
	w := k.worker
	w.turn()
	if len(k.clients) > 0 {
		k.lastUsed = w.now
	} else if time.Duration(w.now-k.lastUsed) >= trackerLinger {
		k.timer, k.table, k.placement = nil, claimTable{}, placement{}
		k.reviewLinks()
		return
	}
	if now := w.server.keyspaces.Keyspaces(); !slices.Equal(now, k.keyspaces) {
		k.keyspaces = now // a plain key may be a row now, or a row have another value
		for t := range k.bcast.clients {
			k.addBroadcast(t)
		}
		k.flushAll()
	}
	k.lookAtShards()
	if time.Duration(w.now-k.beaten) >= trackerBeat {
		k.beaten = w.now
		k.reviewLinks()
		k.beat()
	}
	k.timer.Reset(trackerLook)
}

// claim enters a read into the table.
func (k *tracker) claim(t *tracking, key []byte) *claim {
	t.flushed = false
	return k.table.add(t, key)
}

// trim invalidates keys, in no order, until the table is within its bound.
func (k *tracker) trim() {
	if k.tableFits() {
		return
	}
	for key := range k.table.first {
		if k.changed(key); k.tableFits() {
			return
		}
	}
}

func (k *tracker) tableFits() bool {
	share := max(1, k.maxKeys/len(k.worker.server.workers))
	return k.table.bytes <= k.maxBytes && (k.maxKeys == 0 || len(k.table.first) <= share)
}

// changed tells the clients that have read a key.
func (k *tracker) changed(key string) {
	for c := k.table.first[key]; c != nil; c = k.table.first[key] {
		k.table.remove(c)
		c.owner.notify(notice{keys: []string{key}})
	}
}

// invalidate tells one client to drop a key that it is about to get.
func (k *tracker) invalidate(t *tracking, key string) {
	k.table.remove(t.claims[key])
	t.notify(notice{keys: []string{key}, ofReply: true})
}

// flush tells a client to drop all that it keeps.
func (k *tracker) flush(t *tracking) {
	k.table.removeAll(t)
	t.via, t.rows, t.flushed, t.own = nil, false, true, ownWrites{}
	t.notify(notice{})
}

// flushIf flushes the clients for which concerned holds.
func (k *tracker) flushIf(concerned func(t *tracking) bool) {
	for t := range k.clients {
		if concerned(t) {
			k.flush(t)
		}
	}
}

// flushAll flushes every client that may keep anything.
func (k *tracker) flushAll() { k.flushIf(func(t *tracking) bool { return t.bcast || !t.flushed }) }

// flushTracking flushes the tracking clients of all loops. Any goroutine.
func (s *Server) flushTracking() {
	for _, w := range s.workers {
		w.later(w.tracker.flushAll)
	}
}

// placement is which server has each plain key, at one moment.
type placement struct {
	topology  *topology.Topology
	vnodes    vnodetable.Table[uint16]
	databases [topology.Databases]uint16
	pooled    []uint16 // for each member of twemproxy's pool and each part, the result of worker.poolHolder
}

func (k *tracker) placementNow() placement {
	w := k.worker
	p := placement{topology: w.routes.topology, vnodes: w.routes.placement}
	for db := range p.databases {
		to, _ := w.wholes.route(db)
		p.databases[db] = to.server
	}
	if pool := w.routes.keys.Pool(); pool != nil {
		for i := range pool.Members {
			for vnode := range uint16(twempool.Parts) { // one of each part
				p.pooled = append(p.pooled, w.poolHolder(vnode, keyplace.Origin(i+1)))
			}
		}
	}
	return p
}

// losers returns the names of the servers that have keys by p which another server, or none, has by next.
func (p *placement) losers(next *placement) map[string]bool {
	names := map[string]bool{}
	compare := func(was, is uint16) {
		if was == ring.None {
			return
		}
		if name := p.topology.Caches[was].Name; is == ring.None || next.topology.Caches[is].Name != name {
			names[name] = true
		}
	}
	for v := range ring.Vnodes {
		compare(p.vnodes.At(uint16(v)), next.vnodes.At(uint16(v)))
	}
	for db := 1; db < topology.Databases; db++ { // the vnodes stand for database 0
		compare(p.databases[db], next.databases[db])
	}
	for i, was := range p.pooled {
		if i >= len(next.pooled) || next.pooled[i] != was {
			compare(was, ring.None)
		}
	}
	return names
}

// keysMoved flushes the clients that have read from a server which has given keys away. That server would report the
// deletion of the keys that it had, but not the creation of one that it did not have.
func (k *tracker) keysMoved() {
	if k.timer == nil {
		return
	}
	next := k.placementNow()
	losers := k.placement.losers(&next)
	k.placement = next
	if len(losers) > 0 {
		k.flushIf(func(t *tracking) bool {
			for u := range t.via {
				if losers[u.name] {
					return true
				}
			}
			return t.bcast
		})
	}
	k.reviewLinks()
}

// trackingCounts are the figures of INFO for one loop.
type trackingCounts struct{ clients, keys, items, prefixes int }

func (k *tracker) counts() trackingCounts {
	prefixes := map[string]struct{}{}
	for t := range k.bcast.clients {
		for _, p := range t.prefixes {
			prefixes[p] = struct{}{}
		}
	}
	return trackingCounts{clients: len(k.clients), keys: len(k.table.first), items: k.table.items, prefixes: len(prefixes)}
}
