package keys

import (
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
)

// H5: the command that begins a hold may arrive after its driver has given it up and copies anew. Clients must not wait
// for the end of that copy.
func TestLateHoldIsEnded(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := startCluster(t, layout{servers: 3})
	data := fill(t, c.asked.Client, manyKeys, 0)
	load := c.startLoad()
	trap := c.trapAt(beforeHold)
	drain := c.asked.Begin("cache", "drain", "c1", "--wait")
	trap.await()

	// A slow network makes the next copy last longer than a command may wait.
	var slow, copiesAnew atomic.Bool
	slow.Store(true)
	for _, s := range c.servers {
		s.filters.add(func(command []string) {
			if slow.Load() && copying.reached(s, command) {
				copiesAnew.Store(true)
				time.Sleep(time.Second)
			}
		})
	}
	rig.Await(t, "the driver copies anew", copiesAnew.Load)
	epoch := c.changesAt(c.asked).Epoch
	trap.release()
	rig.Await(t, "that hand-over has ended", func() bool { return c.changesAt(c.asked).Epoch > epoch })
	slow.Store(false)
	drain().Succeeds("c1 is drained")

	load.finish()
	c.wantReadable(data)
	c.wantTidy()
}
