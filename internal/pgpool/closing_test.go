package pgpool

import (
	"sync"
	"sync/atomic"
	"testing"
)

// The race detector fails this test for a sync.WaitGroup.
func TestAConnectionMayBeginToCloseWhileThePoolWaits(t *testing.T) {
	for range 1000 {
		var c closing
		var all sync.WaitGroup
		var ended atomic.Bool
		all.Go(c.wait)
		c.begin()
		all.Go(func() {
			ended.Store(true)
			c.end()
		})
		if c.wait(); !ended.Load() {
			t.Fatal("wait returned before the connection was closed")
		}
		all.Wait()
	}
}
