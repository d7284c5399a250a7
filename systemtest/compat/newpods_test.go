package compat

import (
	"testing"

	"ringside/internal/rig"
)

// A release writes no copy of the topology. The present build does so for it, and otherwise must not believe the old
// copy.
func TestTheCopyOfTheTopologyBesideARelease(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, releases[1:], func(t *testing.T, release, present *build) { // format 1 has no copies
		c, old := newCluster(t, release, false)
		data := plainKeys("kept", "v", 100)
		data.write(t, old)
		current := c.add(t, present)
		settle(t, old, current)
		c.change(t, release, old, c.addSpare()...)
		settle(t, old, current)
		stop(t, old, current)

		current = c.add(t, present)
		data.check(t, current)
		old = c.add(t, release)
		settle(t, old, current)
		c.ask(t, release, old, "status").Succeeds()
		stop(t, current)
		c.change(t, release, old, "cache", "weight", "c1", "3")
		stop(t, old)

		current = c.add(t, present)
		c.ask(t, present, current, "status").Fails("ring was lost")
	})
}
