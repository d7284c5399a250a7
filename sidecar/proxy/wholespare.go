package proxy

// A blocking command or a WATCH goes by a connection of the client's own. If that had to be opened first, commands that
// other clients send later would overtake it, which they cannot on one Redis. So a worker keeps one spare connection to
// each whole database that its clients use. It is among the shared ones, and is named and closed like those, until a
// client takes it.

func (wd *wholeDatabases) spareKey(to route, proto int) upstreamKey {
	c := &wd.worker.routes.topology.Caches[to.server]
	return upstreamKey{name: c.Name, addr: c.Addr, proto: proto, db: int(to.db), spare: true}
}

// openSpare makes sure that a database, if it is whole, has a spare connection in a protocol.
func (wd *wholeDatabases) openSpare(db, proto int) {
	if to, whole := wd.route(db); whole {
		// A failure is left to the command that needs the connection.
		_ = wd.worker.upstreamAt(wd.spareKey(to, proto)).room()
	}
}

// takeSpare returns a connection for one client to the server and database of a route: the spare one if it is open.
func (wd *wholeDatabases) takeSpare(to route, proto int) *upstream {
	w := wd.worker
	key := wd.spareKey(to, proto)
	u := w.upstreams[key]
	if u != nil && u.conn != nil {
		delete(w.upstreams, key)
	} else {
		u = w.newUpstream(key)
	}
	u.spare = false
	wd.openSpare(int(to.db), proto)
	return u
}
