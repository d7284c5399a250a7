package reconcile

import (
	"time"

	"ringside/shard"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

const (
	// propagationGrace is how long a worker waits for the other sidecars to get a topology before it starts that
	// change on its shard. They cannot use the cache for the shard's rows until they have it.
	propagationGrace = time.Second
	// gracePoll is the time between checks during that wait.
	gracePoll = 20 * time.Millisecond
)

// step is the kind of action that a shardWorker takes next.
type step uint8

const (
	stepNone    step = iota
	stepInstall      // set the shard up: it has never answered, or its schema may be missing or old
	stepLearn        // fetch the topology of the shard's view, which this sidecar lacks
	stepFollow       // raise the view to Done without waiting for writers, whose entries stay the same
	stepAdvance      // raise the view to the next phase or epoch
	stepWarm         // copy entries from their former servers; in phase Active, then close those servers
)

// observation is what a shardWorker knows when it decides.
type observation struct {
	view         shard.View
	needsInstall bool               // this sidecar has not installed or checked the shard's schema yet
	viewAge      time.Duration      // how long this sidecar has seen the shard report view
	warmed       bool               // the entries are copied and, in phase Active, their former servers are closed
	viewTopology *topology.Topology // the topology of the view's epoch; nil if this sidecar lacks it
	target       *topology.Topology // this sidecar's current topology
	allHave      bool               // all sidecars have target
	targetAge    time.Duration      // how long this sidecar has had target
}

// action is what a shardWorker does about an observation. The zero action means that the shard is up to date.
type action struct {
	step    step
	view    shard.View         // for stepAdvance and stepFollow: the view to raise the shard to
	t       *topology.Topology // the topology to store with view; nil if the shard has it already
	recheck time.Duration      // the longest wait before the next observation; 0 for the default
}

// nextStep decides what to do with a shard. hold is the least time that the shard stays in a phase.
//
// A shard in phase Done starts on a later topology once all sidecars have it, or have had time to get it, because a
// sidecar without it cannot use the cache for the shard's rows. If its entries all stay where they are, it goes
// straight to Done in the new epoch. Otherwise it goes through these phases:
//
//  1. Preparing. If former copies are handed over, warming starts after rowroute.WarmAfter, and the phase lasts
//     until warming is complete.
//  2. Active, only if former copies are handed over. It lasts until the remaining entries are copied and the former
//     servers are closed.
//  3. Done.
//
// A change in progress runs to its end before the next one starts, unless a server that it needs has been lost. Then
// the shard starts on the later topology at once, and the entries that are changing servers are not used until all
// sidecars have that topology. It does the same if the change leaves no cache server and the later topology has one
// again, as in a quick failover: writes of rows would otherwise wait out both changes, one after the other.
func nextStep(obs observation, hold time.Duration) action {
	view := obs.view
	handsOver := view.Phase == shard.Active ||
		view.Phase == shard.Preparing && obs.viewTopology != nil && obs.viewTopology.HandsOver(view.From)
	switch {
	case view == shard.View{}, obs.needsInstall:
		return action{step: stepInstall}
	case obs.viewTopology == nil:
		return action{step: stepLearn}
	case view.Phase == shard.Done:
		return beginChange(obs, hold)
	case view.Epoch < obs.target.Epoch &&
		(losesCopies(obs.viewTopology, obs.target) || !handsOver && obs.viewTopology.Uncached() && !obs.target.Uncached()):
		return action{step: stepAdvance, view: shard.View{Epoch: obs.target.Epoch, Phase: shard.Preparing}, t: obs.target}
	case view.Phase == shard.Preparing && handsOver && obs.viewAge < rowroute.WarmAfter(hold):
		return action{recheck: rowroute.WarmAfter(hold) - obs.viewAge}
	case handsOver && !obs.warmed:
		return action{step: stepWarm}
	case obs.viewAge < hold:
		return action{recheck: hold - obs.viewAge}
	case view.Phase == shard.Preparing && handsOver:
		return action{step: stepAdvance, view: shard.View{Epoch: view.Epoch, Phase: shard.Active}}
	case view.Phase == shard.Preparing:
		// Frozen rows cannot be written until this step, so one slow or prepared commit must not hold it up.
		return action{step: stepFollow, view: shard.View{Epoch: view.Epoch, Phase: shard.Done}}
	}
	return action{step: stepAdvance, view: shard.View{Epoch: view.Epoch, Phase: shard.Done}}
}

// beginChange is nextStep for a shard with no change in progress.
func beginChange(obs observation, hold time.Duration) action {
	from := obs.view.Epoch
	if from >= obs.target.Epoch {
		return action{}
	}
	changes := obs.target.ChangesRows(from)
	if !obs.allHave && (obs.targetAge < propagationGrace && changes || obs.targetAge < unchangedGrace(hold)) {
		return action{recheck: gracePoll}
	}
	if !changes {
		return action{step: stepFollow, view: shard.View{Epoch: obs.target.Epoch, Phase: shard.Done}, t: obs.target}
	}
	return action{step: stepAdvance, view: shard.View{Epoch: obs.target.Epoch, Phase: shard.Preparing}, t: obs.target}
}

// losesCopies reports whether later gives up the copies of rows on a cache server that t uses.
func losesCopies(t, later *topology.Topology) bool {
	for i := range t.Caches {
		if c := &t.Caches[i]; c.RunID != "" && c.State != topology.Down {
			if at := later.CacheIndex(c.Name); at < 0 || !c.SameCopies(&later.Caches[at]) {
				return true
			}
		}
	}
	return false
}

// unchangedGrace replaces propagationGrace for a topology that moves none of the shard's entries. It is short because
// such a topology may follow a move of vnodes: until the source shard is at the new map, sidecars that lack the map do
// not see the destination's pending invalidations. A write with a pending invalidation waits only for hold, which is
// twice view_ttl.
func unchangedGrace(hold time.Duration) time.Duration { return min(propagationGrace, hold/8) }
