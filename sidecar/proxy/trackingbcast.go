package proxy

import (
	"slices"
	"strings"

	"ringside/cache"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
)

// broadcast is what a tracker keeps for its clients in BCAST mode. They need no table: each server's second link
// reports every change under the prefixes of all of them. A row is reported when its entry changes, which each write of
// the row causes, and also a miss and an expiry.
type broadcast struct {
	clients map[*tracking]struct{}
	// cover is what the links listen to: sorted, and without overlaps, which a server refuses. It only grows until the
	// last client has gone, since a change other than a further prefix loses invalidations.
	cover []string
}

// maxCover is the most prefixes that a link has. A server compares each written key with each of them.
const maxCover = 256

// widenCover returns the smallest cover of all keys that have one of the prefixes or are under cover.
func widenCover(cover, prefixes []string) []string {
	var next []string
	for _, p := range slices.Sorted(slices.Values(slices.Concat(cover, prefixes))) {
		if len(next) == 0 || !strings.HasPrefix(p, next[len(next)-1]) {
			next = append(next, p)
		}
	}
	if len(next) > maxCover {
		return []string{""}
	}
	return next
}

// mayNameRows reports whether a key with one of the prefixes may be a row.
func mayNameRows(prefixes []string, keyspaces []*keyspace.Keyspace) bool {
	return slices.ContainsFunc(keyspaces, func(ks *keyspace.Keyspace) bool {
		start, _, _ := strings.Cut(ks.Pattern, "{")
		return slices.ContainsFunc(prefixes, func(p string) bool { return overlap(p, start) })
	})
}

func (t *tracking) hasPrefixOf(key string) bool {
	return slices.ContainsFunc(t.prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
}

// addBroadcast has the links report what a client's prefixes name.
func (k *tracker) addBroadcast(t *tracking) {
	b := &k.bcast
	if b.clients == nil {
		b.clients = map[*tracking]struct{}{}
	}
	b.clients[t] = struct{}{}
	was := b.cover
	b.cover = widenCover(was, t.prefixes)
	if mayNameRows(t.prefixes, k.keyspaces) {
		b.cover = widenCover(b.cover, []string{cache.Prefix})
	}
	added := slices.DeleteFunc(slices.Clone(b.cover), func(p string) bool { return slices.Contains(was, p) })
	if len(added) == 0 {
		return
	}
	for _, l := range k.links {
		switch {
		case !l.key.bcast || !l.ready && l.asking == 0:
		case len(was)+len(added) == len(b.cover):
			l.listenTo(added, linkMore)
		default:
			l.listenTo(b.cover, linkStart)
		}
	}
}

// listenTo gives a link prefixes: in place of those that it has with linkStart, else beside them.
func (l *link) listenTo(prefixes []string, step int32) {
	if step == linkStart {
		l.up.sendCommand(nil, stepNone, []byte("CLIENT"), []byte("TRACKING"), []byte("OFF"))
	}
	args := []string{"CLIENT", "TRACKING", "ON", "BCAST"}
	for _, p := range prefixes {
		args = append(args, "PREFIX", p)
	}
	l.ask(step, args...)
}

func (k *tracker) flushBroadcast() {
	for t := range k.bcast.clients {
		k.flush(t)
	}
}

// broadcast tells the clients of the names that have changed on a server, in one message for each prefix as Redis does.
// A server does not say in which database a name is, so those that ringside uses in database 0 are never passed on.
func (k *tracker) broadcast(names []string) {
	var keys []string
	for _, name := range names {
		if _, _, row, isEntry := cache.ParseName(name); isEntry {
			keys = append(keys, row)
		} else if !cache.IsOwn(name) {
			keys = append(keys, name)
		}
	}
	for t := range k.bcast.clients {
		for _, prefix := range t.prefixes {
			var matching []string
			for _, key := range keys {
				reserved := t.client.db == 0 && strings.HasPrefix(key, cache.Prefix)
				if strings.HasPrefix(key, prefix) && !reserved && !k.checksOwnWrite(t, key) {
					matching = append(matching, key)
				}
			}
			if matching != nil {
				t.notify(notice{keys: matching})
			}
		}
	}
}

// noteBroadcastReads invalidates the rows that a client in BCAST mode is reading past the cache. Their writers may be
// unable to reach the entry, and no expiry of it will be reported.
func (k *tracker) noteBroadcastReads() {
	w, t := k.worker, k.call.by
	for _, key := range k.call.rows {
		if !t.hasPrefixOf(string(key)) {
			continue
		}
		var at rowroute.Target
		if isRow, _ := w.server.keyspaces.Match(w.hasher, key, &w.key); isRow {
			if _, cached := w.entry(&w.key, t.client.proto, &at); cached {
				continue
			}
		}
		k.invalidate(t, string(key))
	}
}
