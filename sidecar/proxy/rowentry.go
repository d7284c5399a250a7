package proxy

import (
	"ringside/cache"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// earlierRoute maps the cache servers of a topology before the current one to the worker's connections. A shard that
// has not reached the current topology is served by the earlier one.
type earlierRoute struct {
	topology *topology.Topology
	// upstreams by index of the cache server in it; nil where the current topology no longer has that server.
	upstreams [][2]*upstream
}

// earlierUpstreams returns the connections by index of the cache servers in t. It builds them once per pair of
// topologies.
func (w *worker) earlierUpstreams(t *topology.Topology) [][2]*upstream {
	for _, e := range w.routes.earlier {
		if e.topology == t {
			return e.upstreams
		}
	}
	e := earlierRoute{topology: t, upstreams: make([][2]*upstream, len(t.Caches))}
	for i := range t.Caches {
		if at := w.routes.topology.CacheIndex(t.Caches[i].Name); at >= 0 {
			e.upstreams[i] = w.routes.upstreams[at]
		}
	}
	w.routes.earlier = append(w.routes.earlier, e)
	return e.upstreams
}

// locate fills p for a row, and reports whether rowroute.Rule allows its cached copy to be served.
func (w *worker) locate(k *keyspace.Key, p *rowroute.Place) bool {
	if w.routes.topology == nil || k.Keyspace.TTL == 0 {
		return false
	}
	s := w.routes.rows.Shard(k)
	return s != ring.None && w.server.rule.Locate(w.routes.rows, w.routes.confirmations[s], k, w.loop.Now(), p)
}

// entry returns the connection on which to ask for a row's entry, if rowroute.Rule allows the cache to be used and that
// connection can take a request. It leaves the entry's name in w.name and its place in at.
func (w *worker) entry(k *keyspace.Key, proto int, at *rowroute.Target) (u *upstream, ok bool) {
	var p rowroute.Place
	if !w.locate(k, &p) {
		return nil, false
	}
	upstreams := w.routes.upstreams
	if p.By != w.routes.topology {
		upstreams = w.earlierUpstreams(p.By)
	}
	u = upstreams[p.Copy.Server][proto-2]
	if u == nil || u.room() != nil || u.doubted || u.behind != nil || u.runID != "" && !u.entryUsable(p.Server().RunID) {
		return nil, false
	}
	if p.Standing == shard.Expired {
		w.stats.unconfirmed++
	}
	w.nameEntry(p.Copy.Generation, p.Flush, k.Text)
	*at = p.Target
	return u, true
}

// prefix is the part of an entry's name before the key: its length, and what it was made of.
type prefix struct {
	generation, flush uint64
	length            int
}

// nameEntry puts an entry's name into w.name. Its prefix is nearly always that of the name before.
func (w *worker) nameEntry(generation, flush uint64, key []byte) {
	if p := &w.prefix; p.length == 0 || p.generation != generation || p.flush != flush {
		w.name = cache.AppendName(w.name[:0], generation, flush, nil)
		*p = prefix{generation, flush, len(w.name)}
	}
	w.name = append(w.name[:w.prefix.length], key...)
}

// trusted reports whether an entry that came by u may be served: the process at the other end is the one that the
// topology names, its data has not been replaced, and the place is still the one to read.
func (w *worker) trusted(u *upstream, at *rowroute.Target) bool {
	return u.entryUsable(at.Server().RunID) && u.trust.Allows(at.Copy.Generation, w.loop.Now()) &&
		w.server.rule.Recheck(w.routes.topology, at)
}
