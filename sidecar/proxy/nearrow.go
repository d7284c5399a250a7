package proxy

import (
	"bytes"
	"time"

	"ringside/cache"
	"ringside/internal/nearcache"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
)

// A row's near copy is that of its entry, kept under the row's key. The freshness rule is asked when it is fetched. It
// may be served while the rule would say the same: under that topology, and a current confirmation of that view.

// nearRow is a copy of a row that could be served from its cache server now.
type nearRow struct {
	copy nearcache.Copy // its Value is the entry
	link *nearLink
	// at is when the read began, or later. It is taken after the shard's confirmation, which may reflect the end of a
	// pending invalidation that the lease of an earlier time would not.
	at time.Duration
}

// findRow reports whether there is such a copy, which may be Unfit. Whether the lease covers it is left to the caller.
func (n *near) findRow(key []byte, row *nearRow) bool {
	w := n.worker
	now := w.loop.Now()
	c, p := &row.copy, &row.copy.Place
	if !n.store.Get(key, c) || !p.IsRow() || p.Topology != n.topologies {
		return false
	}
	l, view := n.links[p.Server], shard.View{Epoch: p.Epoch, Phase: shard.Phase(p.Phase)}
	if c.Source != l.source || !w.server.rule.Unchanged(w.routes.confirmations[p.Shard], view, p.Vnode, now) ||
		!l.up.trust.Allows(p.Generation, now) {
		return false
	}
	row.link, row.at = l, n.clock()
	return row.at < c.Until && !n.stalled()
}

func (row *nearRow) covered() bool { return row.link.covers(row.at, row.copy.Place.Lease) }

// lookForRow is findRow for a copy that is fit to be served, of any keyspace. If there is none, it may fetch one.
func (n *near) lookForRow(k *keyspace.Key, row *nearRow) bool {
	w := n.worker
	record, _ := w.routes.topology.NearOf(nearcache.Keys{Keyspace: k.Keyspace.Name})
	if record.Reads == 0 || w.tracker.call.by != nil { // a client that tracks needs the server to see its read
		return false
	}
	if !n.findRow(k.Text, row) {
		n.fetchRow(k, record.Reads)
	} else if row.copy.State != nearcache.Unfit {
		return true
	}
	w.stats.near.misses[nearcache.Rows]++
	return false
}

// fetchRow fetches a copy for later reads, if the store admits the key and the rule allows its entry.
func (n *near) fetchRow(k *keyspace.Key, lease time.Duration) {
	w := n.worker
	var p rowroute.Place
	if !n.store.Admit(k.Text) || !w.locate(k, &p) || p.Standing != shard.Current {
		return
	}
	t, server := w.routes.topology, int(p.Copy.Server)
	if p.By != t {
		// A link reaches only the process that the present topology names.
		if server = t.CacheIndex(p.Server().Name); server < 0 || t.Caches[server].RunID != p.Server().RunID {
			return
		}
	}
	w.nameEntry(p.Copy.Generation, p.Flush, k.Text)
	n.link(server).fetch(k.Text, w.name, nearcache.Place{
		Lease: lease, Topology: n.topologies, Server: uint16(server),
		Whole: k.Keyspace.Value == keyspace.WholeRow, Shard: w.routes.rows.Shard(k), Vnode: k.CacheVnode,
		Epoch: p.View.Epoch, Phase: uint8(p.View.Phase), Generation: p.Copy.Generation,
	})
}

// getRow answers GET at once if the key is a row with a copy, and reports whether it has. It is readRow for the most
// common case, and saves more than half of that: the key is not taken apart, and no request is made.
func (n *near) getRow(cl *client, c *command, key []byte) bool {
	w := n.worker
	var row nearRow
	if cl.owed > 0 || w.tracker.call.by != nil || !n.findRow(key, &row) ||
		!row.copy.Place.Whole || cache.Kind(row.copy.Value) != cache.KindValue || !row.covered() {
		return false
	}
	w.stats.hits++
	w.stats.near.hits[nearcache.Rows]++
	w.stats.observeAtOnce(c.index)
	cl.writeBulk(cache.Body(row.copy.Value))
	w.refresh(key, row.copy.Value)
	return true
}

// readRow answers r, a read of the row in w.key, from the near cache, or has it wait for the renewal of the lease. It
// reports false if the cache server has to be asked. Waiting costs the server one PING for all readers, where asking
// would cost it a GET for each.
func (n *near) readRow(r *request) bool {
	w := n.worker
	var row nearRow
	switch {
	case !n.lookForRow(&w.key, &row):
		return false
	case row.covered():
		w.stats.near.hits[nearcache.Rows]++
		w.rowHit(r, row.copy.Value)
	case !row.link.park(parkedRead{r, row.at, row.copy.Place.Lease}):
		w.stats.near.misses[nearcache.Rows]++
		return false
	}
	return true
}

// resumeRow goes on with a read that has waited for a renewal. The client's later writes of the row have waited too.
func (n *near) resumeRow(parked parkedRead) {
	w := n.worker
	var row nearRow
	r := parked.request
	if n.findRow(r.key, &row) && row.copy.State != nearcache.Unfit &&
		row.link.lease.Covers(parked.at, row.copy.Place.Lease) {
		w.stats.near.hits[nearcache.Rows]++
		w.rowHit(r, row.copy.Value)
		return
	}
	w.stats.near.misses[nearcache.Rows]++
	if isRow, _ := w.server.keyspaces.Match(w.hasher, r.key, &w.key); isRow {
		w.askForRow(r, false)
	} else {
		w.rowMissed(r)
	}
}

// joinRow gives one row of an MGET its entry from the near cache, and reports whether it has.
func (n *near) joinRow(joined *joinRow) bool {
	w := n.worker
	var row nearRow
	if !n.lookForRow(&joined.key, &row) {
		return false
	}
	if !row.covered() {
		w.stats.near.misses[nearcache.Rows]++
		return false
	}
	w.stats.hits++
	w.stats.near.hits[nearcache.Rows]++
	w.refresh(joined.key.Text, row.copy.Value)
	joined.entry, joined.usable = bytes.Clone(row.copy.Value), true
	return true
}
