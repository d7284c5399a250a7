package keys

import (
	"sync/atomic"
	"testing"
	"time"
)

// H5: the command that begins a hold may arrive after its driver has given it up and copies anew. Clients must not wait
// for the end of that copy.
func TestLateHoldIsEnded(t *testing.T) {
	t.Parallel()
	c := startCluster(t, layout{servers: 3})
	data := fill(t, c.client(), manyKeys, 0)
	load := c.startLoad()
	trap := c.trapAt(beforeHold)
	drain := c.begin("cache", "drain", "c1", "--wait")
	trap.await()

	// A slow network makes the next copy last longer than a command may wait.
	var slow, copiesAnew atomic.Bool
	slow.Store(true)
	for _, s := range c.servers {
		s.relay.addFilter(func(command []string) {
			if slow.Load() && copying.reached(s, command) {
				copiesAnew.Store(true)
				time.Sleep(time.Second)
			}
		})
	}
	await(t, "the driver copies anew", copiesAnew.Load)
	epoch := c.asked.changes().Epoch
	trap.release()
	await(t, "that hand-over has ended", func() bool { return c.asked.changes().Epoch > epoch })
	slow.Store(false)
	drain().succeeds("c1 is draining")

	load.finish()
	c.wantReadable(data)
	c.wantTidy()
}
