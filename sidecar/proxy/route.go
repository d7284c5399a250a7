package proxy

import "ringside/ring"

// route says where a plain key or a channel goes. It holds until the worker adopts a topology or hears that a hand-over
// has gone on. State that lasts longer (a transaction, a watch, a blocked command, a subscription) keeps the vnode and
// asks routeOf again.
//
// Rows have a rule of their own: see worker.entry.
type route struct {
	// vnode is the unit that moves between servers. Keys can be used in one command only if they have the same.
	vnode uint16
	// server is the index of the cache server that serves the vnode: in a hand-over the former owner, until the keys
	// are handed. It is ring.None if there is none.
	server uint16
}

// route returns where a plain key or a channel goes. It is the only place that turns such a name into a vnode.
func (w *worker) route(key []byte) route { return w.routeOf(w.hasher.Vnode(ring.CacheKey(key))) }

// routeOf returns where the plain keys and channels of a vnode go.
func (w *worker) routeOf(vnode uint16) route {
	return route{vnode: vnode, server: w.routes.placement.At(vnode)}
}

// owner returns the worker's shared connection to the server of a route, in a client's protocol. An error says that
// there is no server, or that the connection can take no request.
func (w *worker) owner(to route, proto int) (*upstream, error) {
	if to.server == ring.None {
		return nil, w.noOwner()
	}
	u := w.routes.upstreams[to.server][proto-2]
	return u, u.room()
}

// noOwner says why a route has no server.
func (w *worker) noOwner() error {
	if w.routes.topology == nil {
		return errNoTopology
	}
	return errNoCacheServer
}

// handoverOf returns the hand-over that the keys of a route are part of, or nil.
func (w *worker) handoverOf(to route) *handover {
	if w.gate == nil {
		return nil
	}
	if n := w.routes.topology.HandoverOf(to.vnode); n >= 0 {
		return w.gate.handovers[n]
	}
	return nil
}

// finalOwner returns the index of the server that has the keys of a route once any hand-over is done, or ring.None.
// The worker must have a topology.
func (w *worker) finalOwner(to route) uint16 { return w.routes.topology.PlainOf(to.vnode) }
