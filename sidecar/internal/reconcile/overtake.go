package reconcile

import (
	"context"

	"ringside/sidecar/topology"
)

// RingLost tells the operator, in the log and in the status report, how to recover from the loss of the ring.
const RingLost = "the cluster's ring was lost with the sidecars that had it, and this one differs: some plain keys " +
	"cannot be read; " + RingLostCure

// RingLostCure is what an operator does about RingLost.
const RingLostCure = "run `ringside cache adopt`; then, for each server that is missing from `ringside ring`, " +
	"`ringside cache add NAME ADDR --adopt`"

// overtake acts if the cache servers know of a topology that no sidecar has, such as one whose author died before
// gossiping it. It takes their copy or, if none counts, commits a still later topology. Otherwise the markers would bar
// those servers from plain keys for ever. It reports whether the topology has changed.
func (r *CacheReconciler) overtake(ctx context.Context, t *topology.Topology, tally *Tally, p *pending) bool {
	heard := r.Feed.Heard()
	if r.Feed.Catalog() != nil || heard <= t.Epoch || !r.Agreement.Agreed() {
		return false
	}
	waited := p.dueFor("overtake", nil) - r.Timing.LostAfter
	if !commitTurns.Reached(tally.rank(r.Name), waited) || p.now.Sub(r.lastCensus) < r.Timing.LostAfter {
		return false
	}
	r.lastCensus = p.now
	// A sidecar that gossip does not reach may still have that topology.
	if sidecars, answered := r.Agreement.census(ctx, t, anyServer); len(answered) == 0 || sidecars > len(tally.live) {
		r.Log.Warn("cache servers know of a later topology, which a sidecar may have that gossip does not reach: "+
			"it is waited for",
			"epoch", t.Epoch, "theirs", heard, "sidecars", sidecars, "known", len(tally.live), "asked", answered)
		return false
	}
	if r.Feed.Recover(ctx, t) {
		return true
	}
	lost := topology.Latest(MarkersOf(t, r.Prober.Statuses()), t.ID())
	if lost.Epoch = heard; t.OtherRing(lost) {
		r.Log.Warn(RingLost)
	}
	moved := r.MovedDatabases(ctx, t)
	for n, server := range moved {
		r.Log.Warn("the lost topology seems to have moved a database: it is served where its keys are",
			"database", n, "server", server)
	}
	succeed := func() (*topology.Topology, error) { return topology.SucceedWith(t, lost, moved) }
	return r.commit(ctx, p, t, "overtake", nil, succeed)
}
