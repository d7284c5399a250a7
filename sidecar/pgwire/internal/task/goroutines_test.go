package task

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestGoroutinesAreReusedButNeverWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		g := newGoroutines(ctx)
		defer g.wait()
		defer cancel()
		var running atomic.Int32
		for _, burst := range []int32{3 * maxIdleGoroutines, 1, 2 * maxIdleGoroutines} {
			release := make(chan struct{})
			idleBefore := g.idle.Load()
			for range burst {
				g.start(func(context.Context) {
					running.Add(1)
					<-release
					running.Add(-1)
				})
			}
			synctest.Wait()
			if running.Load() != burst || g.idle.Load() != max(0, idleBefore-burst) {
				t.Errorf("%d of %d run, and %d of %d are still idle", running.Load(), burst, g.idle.Load(), idleBefore)
			}
			close(release)
			synctest.Wait()
			if idle := g.idle.Load(); idle != maxIdleGoroutines {
				t.Errorf("%d are idle after a burst of %d, want %d", idle, burst, maxIdleGoroutines)
			}
		}
	})
}

func TestAFunctionRunsAfterTheContextHasEnded(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	g := newGoroutines(ctx)
	cancel()
	var seen error
	g.start(func(ctx context.Context) { seen = ctx.Err() })
	g.wait()
	if seen == nil {
		t.Error("the function has not run with the ended context")
	}
}
