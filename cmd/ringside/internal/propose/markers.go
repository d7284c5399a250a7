package propose

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"ringside/internal/deployment"
	"ringside/internal/topologycopy"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// This file reads the markers that an earlier cluster has left on the servers.

// otherRing says what hadOtherRing has found.
const otherRing = "a ringside cluster has placed the keys of these servers by another ring, so clients would miss some"

func isMarked(s server) bool { return s.marker.Epoch > 0 }

// placeKeys decides what places the plain keys. A server keeps the name in its marker, so that the order in which the
// servers are given does not matter.
func (d *draft) placeKeys() {
	nameServers(d.servers, func(s server) string {
		if slices.ContainsFunc(d.servers, func(other server) bool { return other.marker.Server == s.Name }) {
			return s.marker.Server
		}
		return cmp.Or(s.marker.Server, s.Name)
	})
	d.whole = len(d.servers) == 1
}

// joinedCluster returns the id of the existing cluster that a sidecar with this draft would join, or "". Without a
// catalog, the sidecar takes it from the first server by name that a cluster with its gossip label has marked.
func (d *draft) joinedCluster() string {
	if t := d.cluster(); t != nil {
		return t.ID()
	}
	if d.database != nil {
		return ""
	}
	byName := slices.SortedFunc(slices.Values(d.servers), func(a, b server) int { return cmp.Compare(a.Name, b.Name) })
	for _, s := range byName {
		if s.marker.Cluster != "" && s.marker.Scope == deployment.Scope(config.Default()) {
			return s.marker.Cluster
		}
	}
	return ""
}

// isForeign reports whether the server's marker is of a cluster that a sidecar with this draft would not join.
func (d *draft) isForeign(s server) bool {
	if d.isCopy() {
		return false // `cluster fork` chooses the id, and names such servers
	}
	return s.marker.Cluster != "" && s.marker.Cluster != d.joinedCluster()
}

// findRing looks for the servers' copy of a ring that differs from the draft's. The sidecar would start from it.
func (d *draft) findRing(ctx context.Context) error {
	if !d.hadOtherRing() {
		return nil
	}
	dep, err := d.deployment()
	if err != nil {
		return err
	}
	if t := topologycopy.Latest(ctx, dep.Config, deployment.Scope(dep.Config), dep.Cache, nil); t != nil {
		d.ringFound = true
		d.warnf("these servers belong to a ringside cluster, which is served with its own ring: %s",
			strings.Join(addressesIn(t), ", "))
	}
	return nil
}

// hadOtherRing reports whether the cluster that a sidecar without a catalog would join places keys otherwise than the
// draft does, and findRing has not found how.
func (d *draft) hadOtherRing() bool {
	var caches []topology.Cache
	var markers []topology.Marker
	var whole []topology.Database
	for _, s := range d.servers {
		caches = append(caches, topology.Cache{
			Name: s.Name, Addr: s.Addr, Weight: uint32(s.Weight), State: topology.Active,
			Sentinel: topology.SentinelRecord{Master: s.watchers.Master},
		})
		markers = append(markers, s.marker)
	}
	if d.whole {
		whole = []topology.Database{{Number: 0, Server: d.servers[0].Name, Listed: true}}
	}
	t, err := topology.FoundWith("", caches, nil, whole, false)
	return err == nil && d.database == nil && !d.ringFound && t.OtherRing(topology.Latest(markers, d.joinedCluster()))
}
