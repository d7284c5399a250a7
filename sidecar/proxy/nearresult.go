package proxy

import (
	"time"

	"ringside/internal/nearcache"
	"ringside/internal/resultcache"
	"ringside/sidecar/internal/rowroute"
)

// A token's near copy is that of its entry, as a row's is. A result needs no tracking, since it counts only beside the
// tokens that are its stamps. It is kept under the bytes of its key, and stays sealed: the seal binds it to the
// generation of its vnode, which a token's copy lacks.

// findNear answers the lookup from the loop's memory, and reports whether it has. It fetches the tokens that are
// missing there for later reads. The freshness rule has allowed all of them.
func (l *resultLink) findNear() bool {
	if !l.near {
		return false
	}
	w, q := l.worker, l.lookup
	at := w.near.clock() // after the confirmations: see nearRow
	found := !w.near.stalled()
	for i := range q.Tokens {
		found = l.stampNear(i, at) && found
	}
	var c nearcache.Copy
	if !found || !w.near.store.Get(q.Key[:], &c) || at >= c.Until {
		return false
	}
	if q.Result, found = l.decode(c.Value); found {
		q.Outcome = resultcache.NearHit
	}
	return found
}

// stampNear takes a token's value from its near copy, if the lease covers that at the given time.
func (l *resultLink) stampNear(i int, at time.Duration) bool {
	w, token, target := l.worker, l.lookup.Tokens[i], &l.targetsOf(i)[0]
	if target.By != w.routes.topology {
		return false // a link reaches only the process that the present topology names
	}
	link, key := w.near.link(int(target.Copy.Server)), keyOfName(l.name(i))
	place := nearcache.Place{Lease: token.Near, Topology: w.near.topologies}
	if !rowroute.OnEveryServer(target.By, &token.Key) {
		place.Generation = target.Copy.Generation
	}
	var c nearcache.Copy
	if w.near.store.Get(key, &c) && c.Source == link.source && at < c.Until &&
		c.Place.Topology == place.Topology && c.Place.Generation == place.Generation {
		return link.up.trust.Allows(target.Copy.Generation, w.loop.Now()) && link.covers(at, token.Near) && l.stamp(i, c.Value)
	}
	if w.near.store.Admit(key) {
		link.fetch(key, l.name(i), place)
	}
	return false
}

// keepNear keeps the entry of a result whose tokens are near, once it has been wanted twice.
func (l *resultLink) keepNear(entry []byte, expires time.Time) {
	w, key := l.worker, l.lookup.Key[:]
	if !l.near || !w.near.store.Admit(key) {
		return
	}
	var c nearcache.Copy
	if !w.near.store.Get(key, &c) || string(c.Value) != string(entry) { // it may be only the lease that had run out
		w.near.store.Put(key, nearcache.Copy{Value: entry, Until: w.near.clock() + expires.Sub(w.loop.Now())})
	}
}
