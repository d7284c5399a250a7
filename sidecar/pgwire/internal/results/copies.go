package results

import (
	"maps"
	"slices"

	"ringside/internal/resultcache"
	"ringside/internal/tabletoken"
	"ringside/sidecar/topology"
)

// catalogCopy is the value that one cache server has had for the token of the catalogs.
type catalogCopy struct {
	resultcache.Place
	stamp [resultcache.StampSize]byte
}

func catalogCopyOf(l *resultcache.Lookup) catalogCopy {
	return catalogCopy{l.Place, [resultcache.StampSize]byte(l.Stamps)}
}

// catalogCopies are those that were fetched before a snapshot was read, by server. They are immutable.
type catalogCopies map[string]catalogCopy

// confirm reports whether a later copy shows that no DDL has come in between. An equal value is not enough:
//
//  1. Server A is drained, so writers no longer clean it.
//  2. DDL ends the other servers' copies.
//  3. A gets vnodes again, and still has its value.
func (all catalogCopies) confirm(later catalogCopy) bool {
	seen, found := all[later.Server]
	return found && seen.stamp == later.stamp && later.Generation <= seen.Epoch
}

// with returns the copies of t's servers, of which the fetched ones replace those before.
func (all catalogCopies) with(fetched []catalogCopy, t *topology.Topology) catalogCopies {
	next := catalogCopies{}
	maps.Copy(next, all)
	maps.DeleteFunc(next, func(server string, _ catalogCopy) bool { return t.CacheIndex(server) < 0 })
	for _, c := range fetched {
		next[c.Server] = c
	}
	return next
}

// copyFetcher fetches the token of the catalogs from all cache servers at once. It belongs to one event loop.
type copyFetcher struct {
	newLink func(*resultcache.Lookup, func()) resultcache.Link
	// done follows each fetch, with the copies that could be had. If there are none, it is told why.
	done func(fetched []catalogCopy, obstacle string)

	probes   []*probe
	owed     int
	fetched  []catalogCopy
	obstacle string
}

// probe fetches one copy.
type probe struct {
	lookup resultcache.Lookup
	link   resultcache.Link
}

// fetch asks by one vnode of each of t's servers, and by one more: during a ring change, readers use other servers too.
func (f *copyFetcher) fetch(t *topology.Topology, homeOnly bool, also uint16) {
	vnodes := append(vnodeOfEachServer(t), also)
	for len(f.probes) < len(vnodes) {
		p := &probe{}
		p.lookup.Tokens = []*resultcache.Token{{Key: tabletoken.Catalog.Key()}}
		p.link = f.newLink(&p.lookup, func() { f.take(&p.lookup) })
		f.probes = append(f.probes, p)
	}
	f.owed = len(vnodes)
	f.fetched = nil
	for i, vnode := range vnodes {
		l := &f.probes[i].lookup
		l.Vnode, l.HomeOnly, l.Since = vnode, homeOnly, t.Results().Since
		f.probes[i].link.Find()
	}
}

func (f *copyFetcher) take(l *resultcache.Lookup) {
	if l.Outcome == resultcache.Bypass {
		f.obstacle = l.Reason
	} else {
		f.fetched = append(f.fetched, catalogCopyOf(l))
	}
	f.owed--
	if f.owed == 0 {
		f.done(f.fetched, f.obstacle)
	}
}

func vnodeOfEachServer(t *topology.Topology) (vnodes []uint16) {
	for server := range t.Caches {
		if vnode := slices.Index(t.CacheTable(), uint16(server)); vnode >= 0 {
			vnodes = append(vnodes, uint16(vnode))
		}
	}
	return vnodes
}
