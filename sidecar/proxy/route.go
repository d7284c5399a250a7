package proxy

import (
	"ringside/internal/keyplace"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// route says where a plain key goes. It holds until the worker adopts a topology or hears that a hand-over has gone
// on. State that lasts longer (a transaction, a watch, a blocked command) keeps the unit and asks again.
//
// Rows have a rule of their own: see worker.entry.
type route struct {
	unit
	// server is the index of the cache server that serves the unit: in a hand-over the former owner, until the keys
	// are handed. It is ring.None if there is none.
	server uint16
}

// unit is a set of keys that moves between servers at one instant: a vnode of database 0, or a whole database. Keys can
// be used in one command only if one unit has them all.
type unit struct {
	vnode uint16 // 0 if whole
	// origin divides a vnode while a pool of twemproxy places the keys. It means nothing once the pool is gone.
	origin keyplace.Origin
	db     int8
	whole  bool
}

// route returns where a plain key of database 0 goes, or in format 1 a channel. It is the only place that turns
// such a name into a vnode.
func (w *worker) route(key []byte) route {
	vnode := w.hasher.Vnode(ring.CacheKey(key))
	if w.routes.keys.Pool() == nil {
		return w.routeOf(vnode)
	}
	return w.routeFrom(vnode, w.routes.keys.OriginOf(key))
}

// routeFrom returns where the plain keys of a vnode and an origin go.
func (w *worker) routeFrom(vnode uint16, origin keyplace.Origin) route {
	to := w.routeOf(vnode)
	to.origin = origin
	if holder := w.poolHolder(vnode, origin); holder != ring.None {
		to.server = holder
	}
	return to
}

// poolHolder returns the index of the member of the pool that still serves the keys of a vnode and an origin, or
// ring.None if the ring places them.
func (w *worker) poolHolder(vnode uint16, origin keyplace.Origin) uint16 {
	holder, n := w.routes.keys.Holder(vnode, origin)
	if n >= 0 && w.change.gate.handovers[n].step == topology.Handed {
		return ring.None
	}
	return holder
}

// routeOf returns where the plain keys of a vnode go.
func (w *worker) routeOf(vnode uint16) route {
	return route{unit{vnode: vnode}, w.routes.placement.At(vnode)}
}

// routeIn returns where a plain key of a database goes.
func (w *worker) routeIn(db int, key []byte) route {
	if db == 0 {
		return w.route(key)
	}
	to, _ := w.wholes.route(db)
	return to
}

// route returns the route of all keys of a database. It reports false if the database is spread, has no server
// yet, or is noDatabase.
func (wd *wholeDatabases) route(db int) (route, bool) {
	to := route{unit{db: int8(db), whole: true}, ring.None}
	if db != noDatabase {
		to.server = wd.routes[db].server
	}
	return to, to.server != ring.None
}

// routeAgain returns where a unit goes now. It fails for database 0 as a whole once that is spread.
func (w *worker) routeAgain(u unit) (route, error) {
	if !u.whole {
		return w.routeFrom(u.vnode, u.origin), nil
	}
	to, ok := w.wholes.route(int(u.db))
	if !ok && u.db == 0 {
		return to, w.crossSlot()
	}
	return to, nil
}

// commonUnit returns the smallest unit that has the keys of two units of one database.
func (w *worker) commonUnit(a, b unit) (unit, error) {
	if w.routes.keys.Pool() == nil { // one of them may be from before the adoption
		a.origin = keyplace.NoOrigin
		b.origin = keyplace.NoOrigin
	}
	if a == b {
		return a, nil
	}
	to, err := w.routeAgain(unit{db: a.db, whole: true})
	return to.unit, err
}

// owner returns the worker's shared connection to the server and database of a route, in a client's protocol. An error
// says that there is no server, or that the connection can take no request.
func (w *worker) owner(to route, proto int) (*upstream, error) {
	if to.server == ring.None {
		return nil, w.noOwner()
	}
	u := w.shared(to, proto)
	return u, u.room()
}

// ownerFor is owner for a client's command on plain keys. It also fails if the server is silent, and this client does
// not wait for it.
func (w *worker) ownerFor(cl *client, to route) (*upstream, error) {
	if to.server == ring.None {
		return nil, w.noOwner()
	}
	if !cl.affinity.covers(to) {
		cl.affinity.note(w, to)
	}
	u := w.shared(to, cl.proto)
	if u.stall != nil && u.turnsAway(cl) {
		return u, u.silence()
	}
	return u, u.room()
}

// shared is owner for a route that has a server. It does not open the connection.
func (w *worker) shared(to route, proto int) *upstream {
	if to.db != 0 {
		return w.wholes.routes[to.db].upstreams[proto-2]
	}
	return w.routes.upstreams[to.server][proto-2]
}

// noOwner says why a route has no server.
func (w *worker) noOwner() error {
	if w.routes.topology == nil {
		return errNoTopology
	}
	return errNoCacheServer
}

// handoverOf returns the hand-over that the keys of a route are part of, or nil. While database 0 is whole, vnode 0
// stands for all of its vnodes: see serverOfZero.
func (rc *ringChange) handoverOf(to route) *handover {
	w := rc.worker
	if rc.gate == nil {
		return nil
	}
	_, n := w.routes.keys.Place(to.vnode, to.origin)
	if to.db != 0 {
		n = w.routes.topology.DatabaseHandover(int(to.db))
	}
	if n < 0 {
		return nil
	}
	return rc.gate.handovers[n]
}

// finalOwner returns the index of the server that has the keys of a route once any hand-over is done, or ring.None.
// The worker must have a topology.
func (w *worker) finalOwner(to route) uint16 {
	if to.db != 0 {
		return w.routes.topology.DatabaseOf(int(to.db))
	}
	owner, _ := w.routes.keys.Place(to.vnode, to.origin)
	return owner
}
