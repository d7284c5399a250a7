package reconcile

import (
	"context"
	"slices"

	"ringside/sidecar/topology"
)

// overtake makes a topology that is later than all that cache servers have heard of, if no sidecar has that one: whoever made it has died before he told anybody, or all have lost what they
// had kept. Else nobody could use those servers for plain keys ever again. It reports whether it has.
func (r *CacheReconciler) overtake(ctx context.Context, t *topology.Topology, b *Tally, p *pending) bool {
	heard := r.Feed.Heard()
	if r.Feed.Catalog() != nil || heard <= t.Epoch || !r.Agreement.Agreed() {
		return false
	}
	waited := p.of("overtake", nil) - r.Timing.LostAfter
	if waited < 0 || !myTurn(b.rank(r.Name), waited, commitStagger) || p.now.Sub(r.lastCensus) < r.Timing.LostAfter {
		return false
	}
	r.lastCensus = p.now
	// Somebody whom gossip does not reach may have it.
	if sidecars, asked := r.Agreement.census(ctx, t, anyServer); len(asked) == 0 || sidecars > len(b.live) {
		r.Log.Warn("cache servers know of a later topology, which a sidecar may have that gossip does not reach: it is waited for",
			"epoch", t.Epoch, "theirs", heard, "sidecars", sidecars, "known", len(b.live), "asked", asked)
		return false
	}
	lost := topology.Latest(MarkersOf(t, r.Prober.Statuses()), t.ID())
	if lost.Epoch = heard; lost.OtherRing(t.Caches) {
		r.Log.Warn(RingLost)
	}
	return r.commit(ctx, p, t, "overtake", nil, func() (*topology.Topology, error) { return topology.Succeed(t, lost) })
}

// markersOf returns the markers that the probes have seen. One that cannot be read has no epoch.
func MarkersOf(t *topology.Topology, seen map[string]Status) []topology.Marker {
	markers := make([]topology.Marker, len(t.Caches))
	for i, c := range t.Caches {
		markers[i], _ = topology.ParseMarker(seen[c.Name].marker)
	}
	return markers
}

// awaitsRing reports whether t is undecided because the servers of its scope are used by another ring than its own.
func AwaitsRing(t *topology.Topology, seen map[string]Status, scope string) bool {
	return t.Undecided() && slices.ContainsFunc(MarkersOf(t, seen), func(m topology.Marker) bool {
		return m.Scope == scope && m.OtherRing(t.Caches)
	})
}

// ringLost is said in the log and by status.
const RingLost = "the cluster's ring was lost with the sidecars that had it, and this one differs: some plain keys " +
	"cannot be read. Run `ringside cache adopt`; then, for each server that is missing from `ringside ring`, " +
	"`ringside cache add NAME ADDR --adopt`"
