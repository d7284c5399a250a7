package topologycopy

import (
	"slices"

	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// This file decides which copy counts. It is pure.

// sight is what one server has shown.
type sight struct {
	name   string // by which it was asked
	runID  string
	evicts bool
	marker topology.Marker
	copy   *record // nil: it has none that could be opened
}

// witness returns the server's marker or, if that was evicted, the one in its copy.
func (s sight) witness() topology.Marker {
	evicted := s.marker.Epoch == 0 && s.evicts && s.copy != nil && s.copy.topology.Twin("", s.runID) != ""
	if evicted {
		return s.copy.marker
	}
	return s.marker
}

// clusterOf returns the cluster that more of the listed servers belong to than to any other; "" if there is none. A
// server that has left one cluster may have joined another, while the first one's file still lists it.
func clusterOf(listed []sight, scope string) string {
	votes := map[string]int{}
	for _, s := range listed {
		if m := s.witness(); m.Cluster != "" && m.Scope == scope && m.Server == s.name {
			votes[m.Cluster]++
		}
	}
	cluster, most := "", 0
	for id, n := range votes {
		if n > most {
			cluster, most = id, n
		} else if n == most {
			cluster = ""
		}
	}
	return cluster
}

// markersOf returns the markers of a cluster.
func markersOf(sights []sight, cluster string) []topology.Marker {
	return each.Filter(each.Map(sights, sight.witness), func(m topology.Marker) bool { return m.Cluster == cluster })
}

// newest returns the latest of a cluster's copies that counts accepts, or nil.
func newest(sights []sight, cluster string, counts func(*record) bool) (latest *topology.Topology) {
	for _, s := range sights {
		ours := s.copy != nil && s.copy.topology.ID() == cluster && s.witness().Cluster == cluster
		if ours && s.copy.topology.Supersedes(latest) && counts(s.copy) {
			latest = s.copy.topology
		}
	}
	return latest
}

// confirmedBy reports whether the markers of the cluster confirm the copy (C2).
func (r *record) confirmedBy(markers []topology.Marker) bool {
	t := r.topology
	later := func(m topology.Marker) bool { return m.Epoch > t.Epoch || m.Format > t.Format() }
	if slices.ContainsFunc(markers, later) {
		return false
	}
	latest := topology.Latest(markers, t.ID())
	return slices.ContainsFunc(markers, func(m topology.Marker) bool {
		return m.Epoch == latest.Epoch && (!t.OtherRing(m) || m.Ring == r.marker.Ring)
	})
}
