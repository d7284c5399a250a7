package cache

import "strings"

// readyName is the key in which a server records that it was made ready; package handover writes it.
const readyName = Prefix + "ready"

// replicasName is durability.ReplicasKey, which lasts for as long as a server has replicas.
const replicasName = Prefix + "copy:replicas"

// topologyName is topologycopy.Key.
const topologyName = Prefix + "copy:topology"

// Markers returns the names of the keys that ringside may keep for good on a cache server of a cluster of these shards.
func Markers(shards []string) []string {
	names := []string{markerName, readyName, replicasName, topologyName}
	for _, shard := range shards {
		names = append(names, closedMarker(shard))
	}
	return names
}

// IsBookkeeping reports whether a key is one of ringside's own that is no copy of a row, and whether such a key
// usually has an expiry.
func IsBookkeeping(name string) (is, expires bool) {
	if _, _, _, entry := ParseName(name); entry || !IsOwn(name) {
		return false, false
	}
	lasts := name == markerName || name == readyName || name == topologyName ||
		strings.HasPrefix(name, closedMarker("")) || strings.HasPrefix(name, Prefix+"copied:")
	return true, !lasts
}
