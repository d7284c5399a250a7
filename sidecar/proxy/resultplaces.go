package proxy

import (
	"encoding/base64"
	"time"

	"ringside/cache"
	"ringside/internal/enrolment"
	"ringside/internal/resultcache"
	"ringside/internal/tabletoken"
	"ringside/shard"
	"ringside/sidecar/internal/rowroute"
)

// resultPlaces has the names and the servers of one lookup's entries.
type resultPlaces struct {
	shards  []*shard.Confirmation // that the lookup consults
	targets []rowroute.Target     // for each vnode, one for each of shards; the result's come first
	entries []resultEntry         // the tokens, and then the result if one is wanted
	names   []byte
	near    bool // a result is wanted, and all its tokens are near
}

// resultEntry is an entry that a link asks for.
type resultEntry struct {
	up         *upstream
	target     int  // the first of its targets
	from, to   int  // its name in names
	asked, has bool // has: the token's value is among the stamps

	life time.Duration // that an absent token is to be made with
}

// locate applies the freshness rule to the result and to each token, and names them. It sets q.Server and q.Place.
func (p *resultPlaces) locate(w *worker, q *resultcache.Lookup) bool {
	t, wantsResult := w.routes.topology, q.Key != [32]byte{}
	p.shards, p.targets, p.entries, p.names = w.routes.confirmations, p.targets[:0], p.entries[:0], p.names[:0]
	if home := t.ShardIndex(t.Home()); q.HomeOnly && home >= 0 {
		p.shards = p.shards[home : home+1]
	}
	beforeUpgrade := wantsResult && q.Seal == nil && t.Format() >= enrolment.KeyedFormat
	if beforeUpgrade || !p.locateVnode(w, q, q.Vnode) {
		return false
	}
	q.Server = p.targets[0].Server().Name
	p.near = wantsResult
	for _, token := range q.Tokens {
		if !p.locateToken(w, q, token) {
			return false
		}
		p.near = p.near && token.Near > 0
	}
	if wantsResult {
		from := len(p.names)
		p.names = append(cache.AppendName(p.names, p.targets[0].Copy.Generation, 0, nil), resultcache.Prefix...)
		p.names = base64.RawURLEncoding.AppendEncode(p.names, q.Key[:])
		p.entries = append(p.entries, resultEntry{from: from, to: len(p.names)})
	}
	first := p.targetsOf(0)
	q.Place = resultcache.Place{Server: first[0].Server().Name, Generation: first[0].Copy.Generation, Epoch: t.Epoch}
	for i := range first {
		q.Place.Epoch = min(q.Place.Epoch, first[i].By.Epoch)
	}
	return true
}

func (p *resultPlaces) locateToken(w *worker, q *resultcache.Lookup, token *resultcache.Token) bool {
	e := resultEntry{from: len(p.names)}
	if rowroute.OnEveryServer(w.routes.topology, &token.Key) {
		if rowroute.Withholds(p.shards, &token.Key) {
			return false
		}
		p.names = rowroute.AppendCopyName(p.names, &token.Key, q.Server)
	} else {
		e.target = len(p.targets)
		if !p.locateVnode(w, q, token.Key.CacheVnode) {
			return false
		}
		p.names = cache.AppendName(p.names, p.targets[e.target].Copy.Generation, 0, token.Key.Text)
	}
	e.to = len(p.names)
	p.entries = append(p.entries, e)
	return true
}

func (p *resultPlaces) locateVnode(w *worker, q *resultcache.Lookup, vnode uint16) (ok bool) {
	k, flush := tabletoken.At(vnode), max(q.Flush, w.routes.topology.Results().Upgraded)
	p.targets, ok = w.server.rule.LocateToken(w.routes.rows, p.shards, &k, q.Since, flush, w.loop.Now(), p.targets)
	return ok
}

func (p *resultPlaces) targetsOf(entry int) []rowroute.Target {
	return p.targets[p.entries[entry].target:][:len(p.shards)]
}

func (p *resultPlaces) name(entry int) []byte {
	return p.names[p.entries[entry].from:p.entries[entry].to]
}

func (p *resultPlaces) resultName() []byte { return p.name(len(p.entries) - 1) }
