package rowroute

import (
	"time"

	"ringside/internal/wait"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// Rule is the freshness rule of one sidecar. Its methods are safe for concurrent use and do not allocate.
type Rule struct {
	Topologies *topology.Holder
	// ViewTTL is how long a shard's confirmation of its view lasts.
	ViewTTL time.Duration
	// ServeUnconfirmed keeps copies readable after the confirmation has expired (when_shard_unreachable: serve).
	ServeUnconfirmed bool
	// Partition, if set, takes ServeUnconfirmed back for the shards that other sidecars may still write to.
	Partition Partition
	// Backlog, if set, withholds the rows of the shards whose earlier changes may still be in the WAL.
	Backlog Backlog
}

// Backlog tells whether cached rows may lack changes that no WAL reader has handed out.
type Backlog interface {
	// Unread takes the shard's confirmation, and a keyspace or nil for any. It must not block or allocate.
	Unread(*shard.Confirmation, *keyspace.Keyspace) bool
}

// Partition tells a shard that is down from one that this sidecar is cut off from.
type Partition interface {
	// CutOffFrom takes the shard's confirmation. The event loops call it, so it must not block or allocate.
	CutOffFrom(*shard.Confirmation) bool
}

// Lapsed reports whether the expiry of c has ended the use of all copies of its shard's rows.
func (r *Rule) Lapsed(c *shard.Confirmation, now time.Time) bool {
	_, asked := c.View()
	_, standing := c.Trust(now, r.ViewTTL, 0) // Unheard while the shard is well, and sidecars take turns at it
	return standing != shard.Unheard && wait.Age(asked, now) > r.ViewTTL && !r.servesExpired(c)
}

func (r *Rule) servesExpired(c *shard.Confirmation) bool {
	cutOff := r.Partition != nil && r.Partition.CutOffFrom(c)
	return r.ServeUnconfirmed && !cutOff
}

// Place is where Rule found the copy of one row.
type Place struct {
	Target
	// View is the last view heard from the row's shard; zero if the shard was never heard.
	View shard.View
	// Flush is the row's flush generation; zero without By.
	Flush uint64
	// Standing is the state of the shard's confirmation at the time of the lookup.
	Standing shard.Standing
}

// Target is the part of a Place that a reader keeps until the entry arrives. It is small, because every request that
// waits on an event loop holds one.
type Target struct {
	// By is the topology of the view's epoch; nil if this sidecar cannot act by it.
	By *topology.Topology
	// Copy is the copy that readers use under the view; none without By.
	Copy topology.Copy

	confirmation *shard.Confirmation
	// The fields of a topology.Row, whose padding would make a Target a word longer.
	keyspace               *keyspace.Keyspace
	cacheVnode, shardVnode uint16
	phase                  shard.Phase
}

func (p *Target) row() topology.Row {
	return topology.Row{Keyspace: p.keyspace, CacheVnode: p.cacheVnode, ShardVnode: p.shardVnode}
}

// Locate fills p for row k, whose shard has confirmation c, and reports whether p.Copy may be served at the time now.
// If it may not, the row has to be read from its shard.
func (r *Rule) Locate(x Index, c *shard.Confirmation, k *keyspace.Key, now time.Time, p *Place) bool {
	current := x.Topology
	p.View, p.Standing = c.Trust(now, r.ViewTTL, k.CacheVnode)
	if r.Backlog != nil && r.Backlog.Unread(c, k.Keyspace) {
		p.Standing = max(p.Standing, shard.Unheard)
	}
	p.confirmation, p.phase = c, p.View.Phase
	p.keyspace, p.cacheVnode, p.shardVnode = k.Keyspace, k.CacheVnode, k.ShardVnode
	switch p.By = r.governing(current, p.View.Epoch, k.Keyspace); {
	case p.By == nil:
		p.Copy, p.Flush = topology.Copy{}, 0
	case p.By == current && p.View.Phase == shard.Done && x.packed != nil:
		p.Copy, p.Flush = x.packed.copies.At(k.CacheVnode), current.RowFlushFrom(k.Keyspace, x.packed.flushes.At(k.ShardVnode))
	default:
		p.Copy, p.Flush = p.By.RowReadCopy(p.View, p.row()), p.By.RowFlush(p.row())
	}
	switch {
	case p.Copy.IsNone():
		return false
	case p.Standing == shard.Expired:
		// The shard may have reached the current topology unheard. Its writers then delete only the copies of that one.
		return r.servesExpired(c) && current.KeepsRow(p.By, p.Copy, p.row())
	}
	return p.Standing == shard.Current
}

// Recheck reports whether an entry that was requested from p may still be served, now that it has arrived. Locate may
// have judged by an expired confirmation, or by the clock of an event loop that then stalled:
//
//  1. The ring change ends on the shard unheard, and writers stop deleting the copy on server A.
//  2. A write commits and is acknowledged.
//  3. A reader locates the row by the old view, and sends GET to A.
//  4. The sidecar hears the new view before A's reply, and Recheck discards the old row.
func (r *Rule) Recheck(current *topology.Topology, p *Target) bool {
	view, _ := p.confirmation.View()
	by := p.By
	if view.Epoch != by.Epoch {
		if by = r.governing(current, view.Epoch, p.keyspace); by == nil {
			return false
		}
	} else if view.Phase == p.phase {
		return true
	}
	now := by.RowReadCopy(view, p.row())
	if now.IsNone() || now.Generation != p.Copy.Generation || by.RowFlush(p.row()) != p.By.RowFlush(p.row()) {
		return false
	}
	was, is := p.Server(), &by.Caches[now.Server]
	return is.Name == was.Name && is.RunID == was.RunID
}

// Unchanged reports whether a copy that Locate has allowed under a view may still be served at the time now, provided
// that the current topology is the same. It is for near copies, and takes no expired confirmation: writers stop waiting
// for those copies once all confirmations from before `near off` have expired.
func (r *Rule) Unchanged(c *shard.Confirmation, view shard.View, vnode uint16, now time.Time) bool {
	confirmed, standing := c.Trust(now, r.ViewTTL, vnode)
	unread := r.Backlog != nil && r.Backlog.Unread(c, nil)
	return standing == shard.Current && confirmed.Same(view) && !unread
}

// Server returns the cache server of p.Copy, which must not be none.
func (p *Target) Server() *topology.Cache { return &p.By.Caches[p.Copy.Server] }

// governing returns the topology by which a shard at the given epoch serves the rows of ks, or nil.
func (r *Rule) governing(current *topology.Topology, epoch uint64, ks *keyspace.Keyspace) *topology.Topology {
	switch {
	case epoch == current.Epoch:
		return current
	case epoch > current.Epoch:
		return nil // the caller chose the shard by an older map, so the row may be another shard's
	}
	t := r.Topologies.At(epoch)
	if t != nil && t.OnHome(ks) != current.OnHome(ks) {
		return nil // under t, the writers of the row go to another shard, and act by that one's view
	}
	return t
}
