package proxy

import (
	"bytes"
	"slices"
	"time"

	"ringside/cache"
	"ringside/internal/nearcache"
	"ringside/internal/rowroute"
	"ringside/resp"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// The near cache answers reads of hot keys from the loop's own memory, and keeps promise P3:
//
//  1. A copy is fetched on a tracking connection, and dropped at its invalidation or when that ends (nearlink.go).
//  2. It is served only within that connection's lease (nearcache.Lease).
//  3. A writer acknowledges one lease after its invalidation (nearwrite.go; for rows, package rows).
//
// Clients' requests never travel on a tracking connection. So they keep their order with the clients' writes, and a
// read that finds no copy is an ordinary read, whatever has become of tracking.

// near is one worker's near cache. The zero value is off.
type near struct {
	// Derived from the topology.
	rows     bool            // readers keep the rows of some keyspace
	prefixes []topology.Near // those for which writers wait; nil: none
	version  uint64          // counts the changes of prefixes
	links    []*nearLink     // by index of the cache server; each is made on first use

	store    *nearcache.Store
	limit    int                        // of store
	sources  uint64                     // counts the tracking connections that there have been
	tracking int                        // how many there are
	waits    map[*request]time.Duration // of the writes whose replies are to be delayed
}

// adoptNear takes the settings of the worker's topology.
func (w *worker) adoptNear() {
	n, t := &w.near, w.routes.topology
	var prefixes []topology.Near
	n.rows = false
	for _, record := range t.Near() {
		if record.Kind() == nearcache.Rows {
			n.rows = n.rows || record.Reads > 0
		} else if record.Writes > 0 {
			prefixes = append(prefixes, record)
		}
	}
	if !slices.Equal(prefixes, n.prefixes) {
		n.version++
	}
	n.prefixes, n.links = prefixes, make([]*nearLink, len(t.Caches))
}

// readsNear reports whether readers keep anything near under t.
func readsNear(t *topology.Topology) bool {
	return slices.ContainsFunc(t.Near(), func(n topology.Near) bool { return n.Reads > 0 })
}

// sizeNear gives the worker a store with its share of Config.NearMemory. It drops all copies if that has changed.
func (w *worker) sizeNear() {
	n, s := &w.near, w.server
	if limit := s.live().NearMemory / (len(s.workers) + len(s.readers)); n.store == nil || limit != n.limit {
		if n.store != nil {
			w.stats.near.evictions += n.store.Evictions()
			n.store.Clear()
		}
		n.store, n.limit = nearcache.NewStore(limit), limit
	}
}

// clock reads the time anew, on the scale of w.now. That one is of no use to a lease:
//
//  1. The loop takes w.now, and its process is stopped.
//  2. A write is acknowledged, and a client sends a read.
//  3. The loop goes on, and finds that read in its input.
func (w *worker) clock() time.Duration { return time.Since(w.server.started) }

// nearRead is one look at the near cache for a row.
type nearRead struct {
	link  *nearLink
	lease time.Duration
	// at is when the read began, or later. It is taken after the shard's confirmation, which may reflect the end of a
	// pending invalidation that the lease of an earlier time would not.
	at    time.Duration
	entry []byte // valid until the loop next stores a copy
}

// findRow looks for a copy of a row's entry that could be served from its cache server now. It fills in all of read
// if it finds one. Whether the lease covers it is for the caller to check.
func (w *worker) findRow(k *keyspace.Key, read *nearRead) bool {
	t := w.routes.topology
	record, _ := t.NearOf(nearcache.Keys{Keyspace: k.Keyspace.Name})
	if record.Reads == 0 || w.tracker.call.by != nil { // a client that tracks needs the server to see its read
		return false
	}
	var p rowroute.Place
	// Writers stop waiting once all confirmations from before `near off` have expired, so an expired one will not do.
	if !w.locate(k, &p) || p.Standing != shard.Current {
		w.stats.near.misses[nearcache.Rows]++
		return false
	}
	server, at := p.Server(), int(p.Copy.Server)
	if p.By != t {
		at = t.CacheIndex(server.Name)
	}
	if at >= 0 {
		read.link, read.lease, read.at = w.nearLink(at), record.Reads, w.clock()
		w.nameEntry(p.Copy.Generation, p.Flush, k.Text)
		c, found := read.link.find(w.name, read.at)
		kind, u := cache.Kind(c.Value), read.link.up
		stalled := read.at-time.Duration(w.now) > w.server.rule.ViewTTL/2 // locate has judged by w.now
		if found && (kind == cache.KindValue || kind == cache.KindAbsent) && !stalled &&
			u.entryUsable(server.RunID) && u.trust.Allows(p.Copy.Generation, w.loop.Now()) {
			read.entry = c.Value
			return true
		}
	}
	w.stats.near.misses[nearcache.Rows]++
	return false
}

// readNear answers r, a read of the row in w.key, from the near cache, or has it wait for the renewal of the lease. It
// reports false if the cache server has to be asked. Waiting costs the server one PING for all readers, where asking
// would cost it a GET for each.
func (w *worker) readNear(r *request) bool {
	var read nearRead
	if !w.findRow(&w.key, &read) {
		return false
	}
	if read.link.covers(read.at, read.lease) {
		w.nearRowFound(r, read.entry)
		return true
	}
	if read.link.park(parkedRead{r, read.at, read.lease}) {
		return true
	}
	w.stats.near.misses[nearcache.Rows]++
	return false
}

// resumeNear goes on with a read that has waited for a renewal. The client's later writes of the row have waited too.
func (w *worker) resumeNear(parked parkedRead) {
	r := parked.request
	if isRow, _ := w.server.keyspaces.Match(w.hasher, r.key, &w.key); !isRow {
		w.rowMissed(r)
		return
	}
	var read nearRead
	if w.findRow(&w.key, &read) && read.link.lease.Covers(parked.at, read.lease) {
		w.nearRowFound(r, read.entry)
		return
	}
	w.askForRow(r, false)
}

func (w *worker) nearRowFound(r *request, entry []byte) {
	w.stats.near.hits[nearcache.Rows]++
	w.rowHit(r, entry)
}

// joinNear gives one row of an MGET its entry from the near cache, and reports whether it has.
func (w *worker) joinNear(row *joinRow) bool {
	var read nearRead
	if !w.findRow(&row.key, &read) {
		return false
	}
	if !read.link.covers(read.at, read.lease) {
		w.stats.near.misses[nearcache.Rows]++
		return false
	}
	w.stats.near.hits[nearcache.Rows]++
	w.stats.hits++
	w.refresh(row.key.Text, read.entry)
	row.entry, row.usable = bytes.Clone(read.entry), true
	return true
}

// readPlainNear answers GET of a key of database 0 from the near cache, and reports whether it has.
func (w *worker) readPlainNear(cl *client, c *command, key []byte) bool {
	lease := readLease(w.near.prefixes, key)
	if lease == 0 || !w.isPlain(key) {
		return false
	}
	// The read must not overtake the client's earlier commands, nor be older than its WATCH.
	s, to := cl.session, w.route(key)
	if cl.owed == 0 && (s == nil || s.watch == nil && s.tracking == nil) && to.server != ring.None {
		l, now := w.nearLink(int(to.server)), w.clock()
		if found, ok := l.find(key, now); ok && l.covers(now, lease) {
			w.sample(key)
			w.stats.near.hits[nearcache.Plain]++
			r := w.newRequest(cl, c.index, kindAway)
			if found.State == nearcache.Present {
				w.finishBulk(r, found.Value)
			} else {
				w.scratch = resp.AppendNull(w.scratch[:0], cl.proto)
				w.finish(r, w.scratch)
			}
			return true
		}
	}
	w.stats.near.misses[nearcache.Plain]++
	return false
}

// isPlain reports whether a name in database 0 is that of a plain key. It overwrites w.key.
func (w *worker) isPlain(key []byte) bool {
	isRow, err := w.server.keyspaces.Match(w.hasher, key, &w.key)
	return !isRow && err == nil && !isOurs(key)
}

// readLease returns the longest lease that readers have for a plain key, or 0.
func readLease(prefixes []topology.Near, key []byte) (lease time.Duration) {
	for i := range prefixes {
		if p := &prefixes[i]; hasPrefix(key, p.Prefix) {
			lease = max(lease, p.Reads)
		}
	}
	return lease
}

func hasPrefix(key []byte, prefix string) bool {
	return len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix
}
