package reconcile

import (
	"context"
	"slices"
	"time"

	"ringside/internal/keyplace"
	"ringside/internal/twempool"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

const (
	// partialFinishAfter is how long finished hand-overs wait for the others, so that a change usually ends in one
	// commit.
	partialFinishAfter = time.Minute
	// ShardDownTimeout is how long a shard that is down delays the finish of a change. It catches up when it is back.
	ShardDownTimeout = 30 * time.Second
)

// finish drops finished hand-overs, and the former ring once no shard needs it, from the topology.
func (r *CacheReconciler) finish(ctx context.Context, t *topology.Topology, tally *Tally, p *pending) {
	if !t.Changing() {
		return
	}
	age := p.now.Sub(r.Feed.Published())
	outcomes := outcomesOf(t, r.Handover.Progress())
	minChange := r.Timing.MinChange
	if keyplace.PoolOf(t).Moving() { // its parts are one change
		minChange /= twempool.Parts
	}
	rows := rowsDone(t, ShardStatuses(r.Fleet, t), age, r.AllHave(t.Epoch), minChange)
	cancelled := slices.ContainsFunc(outcomes, func(o topology.Outcome) bool { return o.Cancelled })
	due := cancelled || finishDue(len(t.Handovers), len(outcomes), rows, age)
	if t.Ending() {
		due = len(outcomes) == len(t.Handovers)
	}
	if !due || !commitTurns.Reached(tally.rank(r.Name), p.dueFor("finish", nil)) {
		return
	}
	r.commit(ctx, p, t, "finish", nil, func() (*topology.Topology, error) { return topology.Conclude(t, outcomes, rows) })
}

// finishDue reports whether it is time to finish: everything at once, or only the finished hand-overs if the rest is
// slow. rows is the result of rowsDone, and age is how long ago this sidecar published the topology.
func finishDue(handovers, finished int, rows bool, age time.Duration) bool {
	return finished == handovers && rows || finished > 0 && age >= partialFinishAfter
}

// Completed returns the hand-overs of t that progress shows as done and not cancelled. Progress that belongs to another
// topology's hand-overs is ignored.
func Completed(t *topology.Topology, progress []handover.Progress) []topology.Handover {
	var out []topology.Handover
	for _, o := range outcomesOf(t, progress) {
		if !o.Cancelled {
			out = append(out, o.Handover)
		}
	}
	return out
}

// outcomesOf returns the outcome of each hand-over of t that has ended.
func outcomesOf(t *topology.Topology, progress []handover.Progress) []topology.Outcome {
	var out []topology.Outcome
	for _, h := range t.Handovers {
		ended := func(p handover.Progress) bool { return p.Done && p.From == h.From && p.Since == h.Since }
		if i := slices.IndexFunc(progress, ended); i >= 0 {
			out = append(out, topology.Outcome{
				Handover: h, Cancelled: progress[i].Step == topology.Cancelled,
				Strays: progress[i].Strays, Dropped: progress[i].TooBig,
			})
		}
	}
	return out
}

// ShardStatus is how far a shard has come in a ring change, as this sidecar sees it.
type ShardStatus struct {
	View    shard.View
	DownFor time.Duration // 0 if the shard is up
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

// rowsDone reports whether the former ring can be dropped: no shard needs it for rows, and every sidecar has had time
// to see what the change lost. age is how long ago this sidecar published t; allHave is whether all sidecars have t.
func rowsDone(t *topology.Topology, shards []ShardStatus, age time.Duration, allHave bool, minChange time.Duration) bool {
	if age < minChange || !allHave && age < propagationTimeout {
		return false
	}
	return !slices.ContainsFunc(shards, func(s ShardStatus) bool {
		return s.DownFor < ShardDownTimeout && !s.Settled(t)
	})
}

// Settled reports whether the shard no longer needs the ring that t replaces.
func (s ShardStatus) Settled(t *topology.Topology) bool {
	return s.View.Phase == shard.Done && s.View.Epoch > t.FormerEpoch()
}
