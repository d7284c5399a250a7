package results

import (
	"maps"
	"slices"

	"ringside/internal/resultcache"
	"ringside/internal/tabletoken"
	"ringside/sidecar/topology"
)

// catalogCopy is the value of the catalog token as it was fetched from one cache server.
type catalogCopy struct {
	// Place names the cache server that the value came from. It also has the topology epoch (version) under which the
	// value was fetched, and the one since which that server has owned the vnode that was asked.
	resultcache.Place
	// stamp is the random value of the catalog token, the cache entry that DDL invalidates.
	stamp [resultcache.StampSize]byte
}

// catalogCopyOf returns the copy of the catalog token that a finished lookup has fetched as its first token.
func catalogCopyOf(l *resultcache.Lookup) catalogCopy {
	return catalogCopy{l.Place, [resultcache.StampSize]byte(l.Stamps)}
}

// catalogCopies maps the name of a cache server to the copy of the catalog token that was fetched from it before a
// snapshot was read. The map is immutable.
type catalogCopies map[string]catalogCopy

// confirm reports whether later, a newly fetched value of the catalog token, shows that no DDL has invalidated that
// cache entry since the values in all were fetched. An equal value is not enough, since the server must also have had
// its vnode all the time:
//
//  1. Server A is drained, so writers stop invalidating its entries.
//  2. DDL invalidates the other servers' copies.
//  3. A gets vnodes again, and still has its value.
func (all catalogCopies) confirm(later catalogCopy) bool {
	seen, found := all[later.Server]
	return found && seen.stamp == later.stamp && later.Generation <= seen.Epoch
}

// with returns a copy of all, each cache server's value of the entry that DDL invalidates, in which the values in
// fetched replace the earlier ones. It drops the earlier values of servers that t does not have.
func (all catalogCopies) with(fetched []catalogCopy, t *topology.Topology) catalogCopies {
	next := catalogCopies{}
	maps.Copy(next, all)
	maps.DeleteFunc(next, func(server string, _ catalogCopy) bool { return t.CacheIndex(server) < 0 })
	for _, c := range fetched {
		next[c.Server] = c
	}
	return next
}

// copyFetcher fetches the catalog token from all cache servers at once. It belongs to one event loop.
type copyFetcher struct {
	// newLink is Deps.NewLink, which makes the link to the cache servers for each request of the catalog token, the
	// cache entry that DDL invalidates.
	newLink func(*resultcache.Lookup, func()) resultcache.Link
	// done is called at the end of each fetch, with the cache servers' values of the catalog token, the entry that DDL
	// invalidates. If there are none, reason says why.
	done func(fetched []catalogCopy, reason string)

	// probes holds the requests of a fetch, each of which asks the cache server of one vnode for the catalog token, the
	// cache entry that DDL invalidates. Later fetches reuse them.
	probes []*probe
	// outstanding counts the current fetch's requests to cache servers that have not been answered yet.
	outstanding int
	// fetched collects the values of the catalog token, the cache entry that DDL invalidates, that the current fetch
	// has received from the cache servers so far.
	fetched []catalogCopy
	// lastFailure is the reason why the most recently failed request to a cache server got no value.
	lastFailure string
}

// probe fetches the catalog token from one cache server.
type probe struct {
	// lookup holds the request for the catalog token, the cache entry that DDL invalidates, and then its answer.
	lookup resultcache.Lookup
	// link sends lookup to the cache server.
	link resultcache.Link
}

// fetch starts to fetch the catalog token, the cache entry that DDL invalidates, from each of t's cache servers, and
// calls f.done when all have answered. It asks by one vnode of each server, and by extraVnode, because readers use
// other servers too during a ring change. homeOnly is true if the values are for statements on the home shard alone, so
// that it does not matter which topology the other shards have reached.
func (f *copyFetcher) fetch(t *topology.Topology, homeOnly bool, extraVnode uint16) {
	vnodes := append(vnodeOfEachServer(t), extraVnode)
	for len(f.probes) < len(vnodes) {
		p := &probe{}
		p.lookup.Tokens = []*resultcache.Token{{Key: tabletoken.Catalog.Key()}}
		p.link = f.newLink(&p.lookup, func() { f.take(&p.lookup) })
		f.probes = append(f.probes, p)
	}
	f.outstanding = len(vnodes)
	f.fetched = nil
	for i, vnode := range vnodes {
		l := &f.probes[i].lookup
		l.Vnode = vnode
		l.HomeOnly = homeOnly
		l.Since = t.Results().Since
		f.probes[i].link.Find()
	}
}

// take records l, one cache server's answer to the request for the cache entry that DDL invalidates: its value, or a
// failure. It calls f.done if no other answer is outstanding.
func (f *copyFetcher) take(l *resultcache.Lookup) {
	if l.Outcome == resultcache.Bypass {
		f.lastFailure = l.Reason
	} else {
		f.fetched = append(f.fetched, catalogCopyOf(l))
	}
	f.outstanding--
	if f.outstanding == 0 {
		f.done(f.fetched, f.lastFailure)
	}
}

// vnodeOfEachServer returns one vnode of each of t's cache servers that has any.
func vnodeOfEachServer(t *topology.Topology) (vnodes []uint16) {
	for server := range t.Caches {
		if vnode := slices.Index(t.CacheTable(), uint16(server)); vnode >= 0 {
			vnodes = append(vnodes, uint16(vnode))
		}
	}
	return vnodes
}
