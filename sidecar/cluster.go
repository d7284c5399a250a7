package sidecar

import (
	"errors"
	"fmt"
	"hash/fnv"
	"sync/atomic"
	"time"

	"ringside/cache"
	"ringside/membership"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// This file decides what belongs to this sidecar's cluster: peers, their topologies, and shards. Cache servers are
// judged in package handover, the catalog in cataloglink.go.

// badge is what a sidecar tells its peers of its cluster. The zero value is that of an undecided one.
type badge struct {
	id     string
	format uint8
}

func badgeOf(t *topology.Topology) badge {
	if t.Undecided() {
		return badge{}
	}
	return badge{id: t.ID(), format: uint8(t.Format())}
}

// admits says why a peer is of another cluster; nil: it may be of this one.
func (b badge) admits(peer membership.Meta) error {
	released := peer.NewestFormat == 0 // its build says nothing of formats
	switch {
	case b.format == 0, !released && peer.Format == 0:
		return nil // one of the two is about to learn its cluster, perhaps from the other
	case released && b.format > topology.Format1:
		return fmt.Errorf("its build knows only cluster format 1, and this cluster has format %d", b.format)
	case peer.Cluster == b.id:
		return nil
	}
	theirs := topology.Identity{Format: int(peer.Format), ID: peer.Cluster}
	return fmt.Errorf("it is of %v, and this sidecar of %v", theirs, topology.Identity{Format: int(b.format), ID: b.id})
}

// badgeHolder holds this sidecar's badge, for gossip. Safe for concurrent use.
type badgeHolder struct {
	now      atomic.Pointer[badge]
	announce func(id string, format uint8)
}

func (h *badgeHolder) get() badge {
	if b := h.now.Load(); b != nil {
		return *b
	}
	return badge{}
}

// raise replaces the badge by one of a later format. Of an upgrade a sidecar may learn by the markers of its cache
// servers first: its peers do not speak to it before.
func (h *badgeHolder) raise(b badge) {
	if b.format > h.get().format {
		h.set(b)
	}
}

func (h *badgeHolder) set(b badge) {
	if was := h.now.Swap(&b); was == nil || *was != b {
		h.announce(b.id, b.format)
	}
}

// offer is what is known when a peer's topology comes, in a cluster without a catalog.
type offer struct {
	own, theirs *topology.Topology
	badge       badge
	// settled: a cache server of own answers, and has heard of no later topology.
	settled bool
	// patient: this sidecar has seeds, and has waited a while for a topology with one of its own servers.
	patient bool
}

var errNoCommonServer = errors.New("it has none of this sidecar's cache servers")

// refusal says why the peer's topology is another cluster's; nil: it may replace our own.
func (o offer) refusal() error {
	own, theirs, common := o.own.Identity(), o.theirs.Identity(), o.own.SharesServer(o.theirs)
	switch {
	case o.theirs.Undecided():
		return nil // and it supersedes nothing
	case o.own.Undecided() && (common || o.patient || len(o.own.Caches) == 0):
		return nil
	case o.own.Undecided():
		return errNoCommonServer
	case !own.SameCluster(theirs), theirs.Format > own.Format && theirs.ID != o.badge.id && !common:
		return fmt.Errorf("it is of %v, and this sidecar of %v", theirs, own)
	case theirs.Format == topology.Format1 && o.settled && !common:
		return errNoCommonServer // all that format 1 has to go by
	}
	return nil
}

// strangerAfter is how long an undecided sidecar waits for a topology that has one of its own cache servers.
const strangerAfter = 5 * time.Second

func (s *Sidecar) refusesTopology(theirs *topology.Topology) error {
	own, seen := s.topology.Current(), s.prober.seen()
	settled := false
	for _, c := range own.Caches {
		m, _ := topology.ParseMarker(seen[c.Name].marker) // one that cannot be read has no epoch
		if m.Epoch > own.Epoch {
			settled = false
			break
		}
		settled = settled || seen[c.Name].usable && seen[c.Name].runID == c.RunID
	}
	patient := s.lifecycle.seeds && time.Since(s.lifecycle.began) >= strangerAfter
	return offer{own: own, theirs: theirs, badge: s.badge.get(), settled: settled, patient: patient}.refusal()
}

// scopeOf tells the markers of this cluster from those that a starting sidecar must not take its id from: a cluster
// with a catalog has its id there, and sidecars with different gossip labels never are one cluster.
func scopeOf(cfg *config.Config) string {
	if cfg.Catalog.DSN != "" {
		return "catalog"
	}
	label := fnv.New32a()
	_, _ = label.Write([]byte(cfg.Gossip.Cluster)) // a hash does not fail
	return fmt.Sprintf("%08x", label.Sum32())
}

// watcherID is what a sidecar's watchers tell the cache servers of its cluster.
func watcherID(t *topology.Topology) string {
	if t.Format() == topology.Format1 {
		return cache.NoID
	}
	return t.ID()
}

// slotID is the cluster's part in the names of replication slots. An upgraded cluster keeps the slots that it has.
func slotID(t *topology.Topology) string {
	if t.Identity().Upgraded > 0 {
		return ""
	}
	return t.ID()
}

// ownsShard says why a shard with this copy of the topology is another cluster's; nil: it is ours.
func (s *Sidecar) ownsShard(encoded []byte) error {
	own := s.identity.Load()
	theirs, err := topology.Identify(encoded)
	if err != nil || own == nil || own.SameCluster(theirs) {
		return nil // a copy that cannot be read shows nothing
	}
	return fmt.Errorf("it is a shard of %v, and this is %v: mend the dsn", theirs, *own)
}
