package compat

import (
	"testing"

	"ringside/internal/rig"
)

// Guards P11 during a rollout: only a release can give the new pod a topology.
func TestANewPodStartsBesideAReleaseWhileTheShardsAreDown(t *testing.T) {
	forEachRelease(t, rig.Size(newest, releases), func(t *testing.T, release, present *build) {
		c, old := newCluster(t, release, true)
		data := plainKeys("kept", "v", 20)
		data.write(t, old)
		for _, shard := range c.Shards {
			rig.Must(t, shard.Stop())
		}
		added := c.add(t, present)
		data.check(t, added)
		for _, shard := range c.Shards {
			rig.Must(t, shard.Restart(t.Context()))
		}
		c.loaded().awaitServed(t, added)
		settle(t, old, added)
		c.loaded().check(t, added)
	})
}
