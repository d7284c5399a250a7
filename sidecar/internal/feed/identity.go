package feed

import (
	"fmt"
	"hash/fnv"
	"sync/atomic"

	"ringside/cache"
	"ringside/membership"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// This file decides what belongs to this sidecar's cluster: peers, their topologies, and shards. Cache servers are
// judged in package handover, the catalog in cataloglink.go.

// badge is what a sidecar tells its peers of its cluster. The zero value is that of an undecided one.
type Cluster struct {
	ID     string
	Format uint8
}

func clusterOf(t *topology.Topology) Cluster {
	if t.Undecided() {
		return Cluster{}
	}
	return Cluster{ID: t.ID(), Format: uint8(t.Format())}
}

// admits says why a peer is of another cluster; nil: it may be of this one.
func (b Cluster) admits(peer membership.Meta) error {
	released := peer.NewestFormat == 0 // its build says nothing of formats
	switch {
	case b.Format == 0, !released && peer.Format == 0:
		return nil // one of the two is about to learn its cluster, perhaps from the other
	case released && b.Format > topology.Format1:
		return fmt.Errorf("its build knows only cluster format 1, and this cluster has format %d", b.Format)
	case peer.Cluster == b.ID:
		return nil
	}
	theirs := topology.Identity{Format: int(peer.Format), ID: peer.Cluster}
	return fmt.Errorf("it is of %v, and this sidecar of %v", theirs, topology.Identity{Format: int(b.Format), ID: b.ID})
}

// Identity is the cluster that this sidecar belongs to. The zero value is undecided. Safe for concurrent use.
type Identity struct {
	announced atomic.Pointer[Cluster]
	published atomic.Pointer[topology.Identity] // set before the topology's connections are opened
}

// AdmitPeer says why a peer belongs to another cluster.
func (id *Identity) AdmitPeer(peer membership.Meta) error { return id.cluster().admits(peer) }

// OwnsShard says why a shard that stores the encoded topology belongs to another cluster.
func (id *Identity) OwnsShard(encoded []byte) error {
	own := id.published.Load()
	theirs, err := topology.Identify(encoded)
	if err != nil || own == nil || own.SameCluster(theirs) {
		return nil // an unreadable copy proves nothing
	}
	return fmt.Errorf("it is a shard of %v, and this is %v: mend the dsn", theirs, *own)
}

func (id *Identity) cluster() Cluster {
	if c := id.announced.Load(); c != nil {
		return *c
	}
	return Cluster{}
}

// announcer tells the peers of a change of the Cluster.
type announcer func(id string, format uint8)

// follow takes the identity of a topology that is about to be published. The announced format never falls.
func (id *Identity) follow(t *topology.Topology, announce announcer) {
	published := t.Identity()
	id.published.Store(&published)
	if c := clusterOf(t); c.Format >= id.cluster().Format {
		id.set(c, announce)
	}
}

// raise takes c if it has a later format.
func (id *Identity) raise(c Cluster, announce announcer) {
	if c.Format > id.cluster().Format {
		id.set(c, announce)
	}
}

func (id *Identity) set(c Cluster, announce announcer) {
	if was := id.announced.Swap(&c); was == nil || *was != c {
		announce(c.ID, c.Format)
	}
}

// scopeOf tells the markers of this cluster from those that a starting sidecar must not take its id from: a cluster
// with a catalog has its id there, and sidecars with different gossip labels never are one cluster.
func Scope(cfg *config.Config) string {
	if cfg.Catalog.DSN != "" {
		return "catalog"
	}
	label := fnv.New32a()
	_, _ = label.Write([]byte(cfg.Gossip.Cluster)) // a hash does not fail
	return fmt.Sprintf("%08x", label.Sum32())
}

// watcherID is what a sidecar's watchers tell the cache servers of its cluster.
func WatcherID(t *topology.Topology) string {
	if t.Format() == topology.Format1 {
		return cache.NoID
	}
	return t.ID()
}

// slotID is the cluster's part in the names of replication slots. An upgraded cluster keeps the slots that it has.
func SlotID(t *topology.Topology) string {
	if t.Identity().Upgraded > 0 {
		return ""
	}
	return t.ID()
}
