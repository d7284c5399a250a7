package proxy

// A blocking command or a WATCH goes by a connection of the client's own. If that had to be opened first, commands that
// other clients send later would overtake it, which they cannot on one Redis. So a worker keeps one spare connection to
// each whole database that its clients use. It is among the shared ones, and is named and closed like those, until a
// client takes it.

func (w *worker) spareKey(to route, proto int) upstreamKey {
	c := &w.routes.topology.Caches[to.server]
	return upstreamKey{name: c.Name, addr: c.Addr, proto: proto, db: int(to.db), spare: true}
}

// openSpare makes sure that a database, if it is whole, has a spare connection in a protocol.
func (w *worker) openSpare(db, proto int) {
	if to, whole := w.wholeRoute(db); whole {
		_ = w.upstreamAt(w.spareKey(to, proto)).room() // a failure is left to the command that needs the connection
	}
}

// takeSpare returns a connection for one client to the server and database of a route: the spare one if it is open.
func (w *worker) takeSpare(to route, proto int) *upstream {
	key := w.spareKey(to, proto)
	u := w.upstreams[key]
	if u != nil && u.conn != nil {
		delete(w.upstreams, key)
	} else {
		u = w.newUpstream(key)
	}
	u.spare = false
	w.openSpare(int(to.db), proto)
	return u
}
