package proxy

import (
	"time"

	"ringside/cache"
	"ringside/internal/nearcache"
	"ringside/internal/resultcache"
)

// A token's near copy is that of its entry, as a row's is. A result needs no tracking, since it counts only beside the
// tokens that are its stamps. It is kept under the bytes of its key.

// findNear answers the lookup from the loop's memory, and reports whether it has. It fetches the tokens that are
// missing there for later reads. The freshness rule has allowed all of them.
func (l *resultLink) findNear() bool {
	w, q := l.worker, l.lookup
	at := w.near.clock() // after the confirmations: see nearRow
	found := at-time.Duration(w.now) <= w.server.rule.ViewTTL/2
	for i := range q.Tokens {
		found = l.stampNear(i, at) && found
	}
	var c nearcache.Copy
	if !found || !w.near.store.Get(q.Key[:], &c) || at >= c.Until {
		return false
	}
	if q.Result, found = resultcache.Decode(c.Value, q.Stamps); found {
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
	link, generation := w.near.link(int(target.Copy.Server)), target.Copy.Generation
	var c nearcache.Copy
	if w.near.store.Get(token.Key.Text, &c) && c.Source == link.source && at < c.Until &&
		c.Place.Topology == w.near.topologies && c.Place.Generation == generation {
		return link.up.trust.Allows(generation, w.loop.Now()) && link.covers(at, token.Near) && l.stamp(i, c.Value)
	}
	if w.near.store.Admit(token.Key.Text) {
		link.fetch(token.Key.Text, cache.AppendName(nil, generation, 0, token.Key.Text),
			nearcache.Place{Lease: token.Near, Topology: w.near.topologies, Generation: generation})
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
