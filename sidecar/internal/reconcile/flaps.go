package reconcile

import (
	"slices"
	"time"

	"ringside/sidecar/topology"
)

// This file keeps a server that fails again and again out of the ring for longer each time. Each return moves its share
// back to it, and the next failure loses those keys. It is pure.
//
// Each sidecar counts by itself, and any of them may let the server return. So one that has just started ends the wait.

const (
	// longestProbation bounds how long a server must have been healthy before it returns.
	longestProbation = time.Minute
	// stableAfter is how long a server must have been in the ring for its earlier outages to be forgotten.
	stableAfter = 5 * time.Minute
)

// outages counts the recent times that the others have taken over a server's share.
type outages struct {
	count  int
	out    bool      // the last of them has not ended
	backAt time.Time // when it has
}

// note takes the server's entry in the topology.
func (o *outages) note(c *topology.Cache, now time.Time) {
	out := isReplaced(c)
	switch {
	case out && !o.out:
		o.count++
	case !out && o.out:
		o.backAt = now
	case !out && now.Sub(o.backAt) >= stableAfter:
		o.count = 0
	}
	o.out = out
}

// isReplaced reports whether the server is down, and others serve its share.
func isReplaced(c *topology.Cache) bool { return c.State == topology.Down && !c.Holds }

// probation returns how long a server that is down must have been healthy before it returns. That doubles with each
// outage, unless the cluster needs the server: for a whole database, or because another server fails.
func probation(t *topology.Topology, c *topology.Cache, statuses map[string]Status) time.Duration {
	fails := func(other topology.Cache) bool { return other.State == topology.Active && statuses[other.Name].against }
	if len(t.DatabasesOn(c.Name)) > 0 || slices.ContainsFunc(t.Caches, fails) {
		return healthyToReturn
	}
	wait := healthyToReturn
	for n := 1; n < statuses[c.Name].Outages && wait < longestProbation; n++ {
		wait *= 2
	}
	return min(wait, longestProbation)
}

// StaysOut returns how much longer a healthy server stays out of the ring because of its earlier outages; 0 if it does
// not.
func StaysOut(t *topology.Topology, c *topology.Cache, statuses map[string]Status) time.Duration {
	healthyFor, needed := statuses[c.Name].HealthyFor, probation(t, c, statuses)
	if !isReplaced(c) || c.Leaving || healthyFor == 0 || needed == healthyToReturn {
		return 0
	}
	return max(0, needed-healthyFor)
}
