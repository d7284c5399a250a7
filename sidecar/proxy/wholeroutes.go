package proxy

import (
	"slices"

	"ringside/ring"
	"ringside/sidecar/topology"
)

// wholeDatabases is what one worker knows of the databases that live on one server.
type wholeDatabases struct {
	worker    *worker
	routes    [topology.Databases]databaseRoute
	processes [topology.Databases]databaseProcess
	placing   databaseSet // for which this worker has asked for a server
}

// databaseRoute is where a worker sends the commands of one whole database.
type databaseRoute struct {
	server uint16 // ring.None: database 0 is spread, or another has no server yet
	// upstreams are the shared connections that have selected the database, for protocol 2 and 3. Database 0 uses those
	// of routes.upstreams. A connection never changes its database: a server that runs a script refuses SELECT, and
	// may run the command behind it, in the wrong database.
	upstreams [2]*upstream
}

// reroute works out which server has each whole database now. It follows routePlain.
func (wd *wholeDatabases) reroute() {
	w := wd.worker
	t, r := w.routes.topology, &w.routes
	wd.routes[0] = databaseRoute{server: wd.serverOfZero()}
	r.serving = slices.Clone(r.owners)
	for db := 1; db < topology.Databases; db++ {
		d := databaseRoute{server: t.DatabaseOf(db)}
		if d.server != ring.None {
			r.serving = append(r.serving, d.server)
			h := w.change.handoverOf(route{unit: unit{db: int8(db), whole: true}})
			if h != nil && h.step != topology.Handed {
				d.server = h.server
			}
			for p := range d.upstreams {
				c := &t.Caches[d.server]
				d.upstreams[p] = w.upstreamAt(upstreamKey{name: c.Name, addr: c.Addr, proto: p + 2, db: db})
			}
		}
		wd.routes[db] = d
	}
	slices.Sort(r.serving)
	r.serving = slices.Compact(r.serving)
	wd.noteProcesses()
}

// serverOfZero returns the server of database 0 if any of its keys can be used together, and else ring.None. They can
// once all vnodes are on one server, and will leave it at one instant if at all. A database that is being made whole
// thus follows the rules of a spread one until the last source has handed over.
func (wd *wholeDatabases) serverOfZero() uint16 {
	w := wd.worker
	if w.routes.topology.DatabaseOf(0) == ring.None {
		return ring.None
	}
	first := w.routeOf(0)
	for v := 1; v < ring.Vnodes && w.change.gate != nil; v++ {
		to := w.routeOf(uint16(v))
		if to.server != first.server || w.change.pendingHandover(to) != w.change.pendingHandover(first) {
			return ring.None
		}
	}
	return first.server
}

// pendingHandover returns the hand-over that may still switch the keys of a route, or nil.
func (rc *ringChange) pendingHandover(to route) *handover {
	if h := rc.handoverOf(to); h != nil && h.step < topology.Handed {
		return h
	}
	return nil
}

// upstreamAt returns the shared connection of a key, which is opened when it is first used.
func (w *worker) upstreamAt(key upstreamKey) *upstream {
	u := w.upstreams[key]
	if u == nil {
		u = w.newUpstream(key)
		w.upstreams[key] = u
	}
	return u
}

// usedIn reports whether a topology has a use for a shared connection: its server is there and, unless the connection
// is for database 0, has the database or hands it over.
func (key upstreamKey) usedIn(t *topology.Topology) bool {
	i := t.CacheIndex(key.name)
	switch {
	case i < 0 || t.Caches[i].Addr != key.addr, key.near && !readsNear(t):
		return false
	case key.db == 0 || int(t.DatabaseOf(key.db)) == i:
		return true
	}
	n := t.DatabaseHandover(key.db)
	return n >= 0 && t.Handovers[n].From == key.name
}

// soleServer returns the name of the server that has all plain keys of a database, which is whole or spread over a
// ring of one; "" if there is none.
func (wd *wholeDatabases) soleServer(db int) string {
	if r := &wd.worker.routes; db == 0 && len(r.owners) == 1 {
		return r.topology.Caches[r.owners[0]].Name
	}
	return wd.serverName(db)
}
