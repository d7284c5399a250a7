package reconcile

import (
	"time"

	"ringside/internal/rowroute"
	"ringside/shard"
	"ringside/sidecar/topology"
)

// step is what a keeper does next.
type step uint8

const (
	stepNone    step = iota
	stepInstall      // the shard was never heard, or could not be set up so far: it may lack the schema, or have an older one
	stepLearn        // the topology that governs it is not known here
	stepFollow       // raise its view to a topology that leaves its rows where they are
	stepAdvance      // raise its view
	stepWarm         // take over what the former owners of its rows hold, in phase Active close those then
)

// sight is what a keeper sees.
type observation struct {
	view    shard.View
	unready bool               // this sidecar has not seen to its schema yet
	seen    time.Duration      // how long the shard has been seen saying so
	warmed  bool               // what the former owners of its rows hold has been taken over; in phase Active: and they have been closed
	by      *topology.Topology // of the view's epoch; nil: not known here
	now     *topology.Topology // the one to act by
	heard   bool               // all sidecars have now
	known   time.Duration      // how long it has been known here
}

// move is what follows from a sight.
type action struct {
	step step
	view shard.View         // stepAdvance, stepFollow: raise the shard to this
	t    *topology.Topology // likewise: and give it this one; nil: it has it
	look time.Duration      // look again then at the latest; 0: as usual
}

// nextStep decides. Pure.
//
// A shard in phase Done is brought to a later topology when all sidecars have it, or have had time enough to get it, since those that have not could not use the cache for
// its rows: straight to Done if its rows stay where they are, else to Preparing. That is held, and
// if former copies are handed over it lasts until they have been taken over, which begins when it has been held for long enough (carriesAfter); then
// Active, which is held too and lasts until the rest has been taken over and the former owners are closed; then Done. A change that is under
// way goes to its end first, unless a server that it needs has been lost meanwhile: then the shard begins the later topology at once, and its
// rows that are changing hands are out of use until everybody has heard.
func nextStep(s observation, hold time.Duration) action {
	view := s.view
	handsOver := view.Phase == shard.Active || view.Phase == shard.Preparing && s.by != nil && s.by.HandsOver(view.From)
	switch {
	case view == shard.View{}, s.unready:
		return action{step: stepInstall}
	case s.by == nil:
		return action{step: stepLearn}
	case view.Phase == shard.Done:
		return begin(s, hold)
	case view.Epoch < s.now.Epoch && loses(s.by, s.now):
		return action{step: stepAdvance, view: shard.View{Epoch: s.now.Epoch, Phase: shard.Preparing}, t: s.now}
	case view.Phase == shard.Preparing && handsOver && s.seen < rowroute.WarmAfter(hold):
		return action{look: rowroute.WarmAfter(hold) - s.seen}
	case handsOver && !s.warmed:
		return action{step: stepWarm}
	case s.seen < hold:
		return action{look: hold - s.seen}
	case view.Phase == shard.Preparing && handsOver:
		return action{step: stepAdvance, view: shard.View{Epoch: view.Epoch, Phase: shard.Active}}
	}
	return action{step: stepAdvance, view: shard.View{Epoch: view.Epoch, Phase: shard.Done}}
}

// begin decides for a shard that no change is under way on.
func begin(s observation, hold time.Duration) action {
	from := s.view.Epoch
	if from >= s.now.Epoch {
		return action{}
	}
	changes := s.now.ChangesRows(from)
	if !s.heard && (s.known < graceFor && changes || s.known < unchangedGrace(hold)) {
		return action{look: gracePause}
	}
	if !changes {
		return action{step: stepFollow, view: shard.View{Epoch: s.now.Epoch, Phase: shard.Done}, t: s.now}
	}
	return action{step: stepAdvance, view: shard.View{Epoch: s.now.Epoch, Phase: shard.Preparing}, t: s.now}
}

// loses reports whether a later topology does without the copies of rows on a cache server that t uses.
func loses(t, later *topology.Topology) bool {
	for i := range t.Caches {
		if c := &t.Caches[i]; c.RunID != "" && c.State != topology.Down {
			if at := later.CacheIndex(c.Name); at < 0 || !c.SameCopies(&later.Caches[at]) {
				return true
			}
		}
	}
	return false
}

// unchangedGrace is graceFor where rows stay where they are, which after a move of vnodes is not put off for long: until the source has come to the new map, those
// that have not heard of it do not see what the destination withholds (hold is 2 x view_ttl, for which a write that is remembered waits).
func unchangedGrace(hold time.Duration) time.Duration { return min(graceFor, hold/8) }
