package task

import (
	"context"
	"sync"
	"sync/atomic"
)

// maxIdleGoroutines bounds the goroutines that wait for work, and so the memory of their stacks.
const maxIdleGoroutines = 16

// goroutines runs functions concurrently and without a limit. It reuses a goroutine whose function has returned, since
// a new one would have to grow its stack again, which takes 5% of the sidecar's time for a cached write.
type goroutines struct {
	ctx  context.Context // its end also ends the idle ones
	work chan func(context.Context)
	idle atomic.Int32
	all  sync.WaitGroup
}

func newGoroutines(ctx context.Context) *goroutines {
	return &goroutines{ctx: ctx, work: make(chan func(context.Context))}
}

// start never waits.
func (g *goroutines) start(fn func(context.Context)) {
	select {
	case g.work <- fn:
	default:
		g.all.Go(func() { g.runFrom(fn) })
	}
}

func (g *goroutines) runFrom(first func(context.Context)) {
	for fn := first; fn != nil; fn = g.awaitWork() {
		fn(g.ctx)
	}
}

// awaitWork returns nil if the calling goroutine is to end.
func (g *goroutines) awaitWork() func(context.Context) {
	defer g.idle.Add(-1)
	if g.idle.Add(1) > maxIdleGoroutines {
		return nil
	}
	select {
	case fn := <-g.work:
		return fn
	case <-g.ctx.Done():
		return nil
	}
}

// wait returns when the context has ended, and all functions have returned.
func (g *goroutines) wait() { g.all.Wait() }
