package feed

import (
	"fmt"
	"sync/atomic"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/membership"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// This file decides which peers and shards belong to this sidecar's cluster. The same question is answered for peers'
// topologies in offer.go, for the catalog in catalog.go, and for cache servers in package handover.

// Cluster is what a sidecar announces to its peers about its cluster. The zero value means undecided.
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

// admits returns an error if the peer belongs to another cluster, and nil if it may belong to this one.
func (c Cluster) admits(peer membership.Meta) error {
	legacy := peer.NewestFormat == 0 // its build predates cluster formats
	switch knows := max(peer.NewestFormat, topology.Format1); {
	case knows < c.Format:
		return fmt.Errorf("its build knows only cluster format %d, and this cluster has format %d", knows, c.Format)
	case c.Format == 0, !legacy && peer.Format == 0:
		return nil // one of the two is about to learn its cluster, perhaps from the other
	case peer.Cluster == c.ID:
		return nil
	}
	theirs := topology.Identity{Format: int(peer.Format), ID: peer.Cluster}
	return fmt.Errorf("it is of %v, and this sidecar of %v", theirs, topology.Identity{Format: int(c.Format), ID: c.ID})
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
	return fmt.Errorf("it is a shard of %v, and this is %v: fix the dsn", theirs, *own)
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

// Scope returns the label of the markers that a starting sidecar may take its cluster id from: see deployment.Scope.
func Scope(cfg *config.Config) string { return deployment.Scope(cfg) }

// WatcherID returns the cluster id that this sidecar's watcher connections announce to the cache servers.
func WatcherID(t *topology.Topology) string {
	if t.Format() == topology.Format1 {
		return cache.NoID
	}
	return t.ID()
}

// SlotID returns the cluster's part of the names of replication slots. It is empty for an upgraded cluster, which keeps
// its existing slots.
func SlotID(t *topology.Topology) string {
	if t.Identity().Upgraded > 0 {
		return ""
	}
	return t.ID()
}
