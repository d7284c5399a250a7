package reconcile

import (
	"slices"

	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// MarkersOf returns the marker that the probes last saw on each server of t. An unreadable marker has epoch 0.
func MarkersOf(t *topology.Topology, statuses map[string]Status) []topology.Marker {
	markers := make([]topology.Marker, len(t.Caches))
	for i, c := range t.Caches {
		markers[i], _ = topology.ParseMarker(statuses[c.Name].marker)
	}
	return markers
}

// AwaitsRing reports whether t is undecided because servers of this scope are marked with a different ring.
func AwaitsRing(t *topology.Topology, statuses map[string]Status, scope string) bool {
	return t.Undecided() && slices.ContainsFunc(MarkersOf(t, statuses), func(m topology.Marker) bool {
		return m.Scope == scope && t.OtherRing(m)
	})
}

// upgradeSeen returns the identity of the upgraded cluster if the markers show that this sidecar has missed an upgrade.
// Only the marker of a process that t names counts, unless the sidecar has no peer or catalog to ask (alone).
func upgradeSeen(t *topology.Topology, statuses map[string]Status, alone bool) feed.Cluster {
	for _, c := range t.Caches {
		m, _ := topology.ParseMarker(statuses[c.Name].marker) // an unreadable marker shows nothing
		if m.Cluster != "" && m.Server == c.Name && m.Epoch > t.Epoch && (alone || statuses[c.Name].RunID == c.RunID) {
			return feed.Cluster{ID: m.Cluster, Format: uint8(m.Identity().Format)}
		}
	}
	return feed.Cluster{}
}
