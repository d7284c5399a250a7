package proxy

import (
	"slices"
	"time"

	"ringside/internal/nearcache"
	"ringside/internal/tabletoken"
	"ringside/internal/wait"
	"ringside/resp"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// The near cache answers reads of hot keys from the loop's own memory, and keeps promise P3:
//
//  1. A copy is fetched on a tracking connection, and dropped at its invalidation or when that ends (nearlink.go).
//  2. It is served only within that connection's lease (nearcache.Lease). Rows have more rules (nearrow.go).
//  3. A writer acknowledges one lease after its invalidation (nearwrite.go; for rows, package rows).
//
// Clients' requests never travel on a tracking connection. So they keep their order with the clients' writes, and a
// read that finds no copy is an ordinary read, whatever has become of tracking.

// near is one worker's near cache. It is off until a topology has something near.
type near struct {
	worker     *worker
	leaseClock wait.Clock

	// Derived from the topology.
	topologies uint32          // counts them
	rows       bool            // readers keep the rows of some keyspace
	prefixes   []topology.Near // those for which writers wait; nil: none
	version    uint64          // counts the changes of prefixes
	links      []*nearLink     // by index of the cache server; each is made on first use
	// rowInitials and plainInitials spare nearly all other keys the near cache's code.
	rowInitials, plainInitials initials

	store    *nearcache.Store
	limit    int                        // of store
	sources  uint64                     // counts the tracking connections that there have been
	tracking int                        // how many there are
	waits    map[*request]time.Duration // of the writes whose replies are to be delayed
}

// initials is the set of bytes with which some keys begin.
type initials [256]bool

// add adds the keys that have a prefix.
func (s *initials) add(prefix string) {
	for b := range s {
		s[b] = s[b] || prefix == "" || prefix[0] == byte(b)
	}
}

func (s *initials) has(key []byte) bool { return len(key) > 0 && s[key[0]] }

// adopt takes the settings of the worker's topology.
func (n *near) adopt() {
	w := n.worker
	t := w.routes.topology
	var prefixes []topology.Near
	n.topologies++
	n.rows, n.rowInitials, n.plainInitials = false, initials{}, initials{}
	for _, record := range t.Near() {
		switch {
		case record.Kind() == nearcache.Plain && record.Writes > 0:
			prefixes = append(prefixes, record)
			n.plainInitials.add(record.Prefix)
		case record.Kind() == nearcache.Rows && record.Reads > 0:
			n.rows = true
			start := "" // a reload may add the keyspace, with any pattern
			if ks := w.server.keyspaces.ByName(record.Keyspace); ks != nil {
				start = ks.Start()
			}
			n.rowInitials.add(start)
		}
	}
	if !slices.Equal(prefixes, n.prefixes) {
		n.version++
	}
	n.prefixes, n.links = prefixes, make([]*nearLink, len(t.Caches))
	n.resize()
}

// readsNear reports whether readers keep anything near under t.
func readsNear(t *topology.Topology) bool {
	return t.Token(tabletoken.Catalog).NearReads > 0 ||
		slices.ContainsFunc(t.Near(), func(n topology.Near) bool { return n.Reads > 0 })
}

// resize gives the worker a store with its share of Config.NearMemory. It drops all copies if that has changed.
// A Reader has a share only once it is used.
func (n *near) resize() {
	w := n.worker
	s := w.server
	if limit := s.live().NearMemory / (s.cfg.Loops + int(s.usedReaders.Load())); n.store == nil || limit != n.limit {
		if n.store != nil {
			w.stats.near.evictions += n.store.Evictions()
			n.store.Clear()
		}
		n.store, n.limit = nearcache.NewStore(limit), limit
	}
}

// clock reads the time anew, on a scale that includes suspensions of the machine. w.now is of no use to a lease:
//
//  1. The loop takes w.now, and its process is stopped.
//  2. A write is acknowledged, and a client sends a read.
//  3. The loop goes on, and finds that read in its input.
func (n *near) clock() time.Duration { return n.leaseClock.Read(time.Now()) }

// stalled reports whether the last reading of clock was long after the loop's time, which the freshness rule goes by.
func (n *near) stalled() bool {
	w := n.worker
	return wait.Age(w.loop.Now(), n.leaseClock.Last()) > w.server.rule.ViewTTL/2
}

// mayBePlain reports whether a call has to go through begin, if there are prefixes.
func (n *near) mayBePlain(cl *client, c *command, args [][]byte) bool {
	return cl.session != nil || cl.delayed > 0 || c.info.Class != resp.ClassSingle ||
		n.plainInitials.has(args[c.info.First])
}

// readPlain answers GET of a key of database 0 from the near cache, and reports whether it has.
func (n *near) readPlain(cl *client, c *command, key []byte) bool {
	w := n.worker
	lease := readLease(n.prefixes, key)
	if lease == 0 || !n.isPlain(key) {
		return false
	}
	var found nearcache.Copy
	servable := n.findPlain(key, lease, &found)
	// The read must not overtake the client's earlier commands, nor be older than its WATCH.
	if s := cl.session; !servable || cl.owed > 0 || s != nil && (s.watch != nil || s.tracking != nil) {
		w.stats.near.misses[nearcache.Plain]++
		return false
	}
	w.sample(c, key)
	w.stats.near.hits[nearcache.Plain]++
	w.stats.observeAtOnce(c.index)
	if found.State == nearcache.Present {
		cl.writeBulk(found.Value)
	} else {
		w.scratch = resp.AppendNull(w.scratch[:0], cl.proto)
		cl.conn.Write(w.scratch)
	}
	return true
}

// findPlain fills c with a plain key's copy, and reports whether it may be served. If there is none, it may fetch one.
func (n *near) findPlain(key []byte, lease time.Duration, c *nearcache.Copy) bool {
	to, store := n.worker.route(key), n.store
	if to.server == ring.None {
		return false
	}
	l, now := n.link(int(to.server)), n.clock()
	if store.Get(key, c) && c.Source == l.source && now < c.Until {
		return c.State != nearcache.Unfit && l.covers(now, lease)
	}
	if store.Admit(key) {
		l.fetch(key, key, nearcache.Place{})
	}
	return false
}

// isPlain reports whether a name in database 0 is that of a plain key. It overwrites w.key.
func (n *near) isPlain(key []byte) bool {
	w := n.worker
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
