package reconcile

import (
	"context"
	"slices"
	"time"

	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// finish forgets what has been handed over.
func (r *CacheReconciler) finish(ctx context.Context, t *topology.Topology, b *Tally, p *pending) {
	if !t.Changing() {
		return
	}
	published := p.now.Sub(r.Feed.Published())
	outcomes := outcomesOf(t, r.Handover.Progress())
	rows := rowsDone(t, ShardStatuses(r.Fleet, t), published, r.AllHave(t.Epoch), r.Timing.MinChange)
	cancelled := slices.ContainsFunc(outcomes, func(o topology.Outcome) bool { return o.Cancelled })
	due := cancelled || ending(len(t.Handovers), len(outcomes), rows, published)
	if t.Ending() {
		due = len(outcomes) == len(t.Handovers)
	}
	if !due || !myTurn(b.rank(r.Name), p.of("finish", nil), commitStagger) {
		return
	}
	r.commit(ctx, p, t, "finish", nil, func() (*topology.Topology, error) { return topology.Conclude(t, outcomes, rows) })
}

// ending reports whether it is time to forget what is done: all of it at once, or some of it when the rest takes long.
func ending(handovers, carried int, rows bool, published time.Duration) bool {
	return carried == handovers && rows || carried > 0 && published >= partialFinishAfter
}

// carriedOf returns the hand-overs that are carried out: t's, if it is still what the progress is of.
func Completed(t *topology.Topology, driven []handover.Progress) []topology.Handover {
	var out []topology.Handover
	for _, o := range outcomesOf(t, driven) {
		if !o.Cancelled {
			out = append(out, o.Handover)
		}
	}
	return out
}

// outcomesOf returns how those of t's hand-overs have ended that have.
func outcomesOf(t *topology.Topology, driven []handover.Progress) []topology.Outcome {
	var out []topology.Outcome
	for _, h := range t.Handovers {
		if i := slices.IndexFunc(driven, func(p handover.Progress) bool { return p.Done && p.From == h.From && p.Since == h.Since }); i >= 0 {
			out = append(out, topology.Outcome{
				Handover: h, Cancelled: driven[i].Step == topology.Cancelled,
				Strays: driven[i].Strays, Dropped: driven[i].TooBig,
			})
		}
	}
	return out
}

// standing is how far a shard is.
type ShardStatus struct {
	View    shard.View
	DownFor time.Duration // 0: it is up
}

// ShardStatuses returns the status of each shard of t.
func ShardStatuses(fleet *origin.Fleet, t *topology.Topology) []ShardStatus {
	down := map[string]time.Duration{}
	for _, p := range fleet.Pools() {
		if !p.DownSince.IsZero() {
			down[p.Name] = max(1, time.Since(p.DownSince))
		}
	}
	out := make([]ShardStatus, len(t.Shards))
	for i := range t.Shards {
		view, _ := fleet.Confirmation(t.Shards[i].Name).View()
		out[i] = ShardStatus{view, down[t.Shards[i].Name]}
	}
	return out
}

// rowsDone reports whether nobody needs what the change replaced for rows any more, or to see what it has lost. published is for how long t has
// been acted by here, heard whether all sidecars have it.
func rowsDone(t *topology.Topology, shards []ShardStatus, published time.Duration, heard bool, minChange time.Duration) bool {
	if published < minChange || !heard && published < propagationTimeout {
		return false
	}
	for _, s := range shards {
		if s.DownFor < ShardDownTimeout && !s.Settled(t) {
			return false
		}
	}
	return true
}

// settled reports whether a shard needs nothing any more of what t replaces.
func (s ShardStatus) Settled(t *topology.Topology) bool {
	return s.View.Phase == shard.Done && s.View.Epoch > t.FormerEpoch()
}
