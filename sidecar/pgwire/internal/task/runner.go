package task

import (
	"context"

	"ringside/internal/evloop"
)

// Runner is an event loop, and the goroutines that work for it.
type Runner struct {
	*evloop.Loop

	stopped    bool
	ctx        context.Context
	cancel     context.CancelFunc
	goroutines *goroutines
}

// NewRunner returns a Runner without goroutines.
func NewRunner(loop *evloop.Loop) *Runner {
	r := &Runner{Loop: loop}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.goroutines = newGoroutines(r.ctx)
	return r
}

// Context ends with Abandon or Wait. Any goroutine.
func (r *Runner) Context() context.Context { return r.ctx }

// Go runs fn on a goroutine that Wait waits for. Any goroutine.
func (r *Runner) Go(fn func(context.Context)) { r.goroutines.start(fn) }

// Abandon cancels the goroutines. No task is resumed afterwards.
func (r *Runner) Abandon() {
	r.stopped = true
	r.cancel()
}

// Abandoned reports whether Abandon was called.
func (r *Runner) Abandoned() bool { return r.stopped }

// Wait returns when the goroutines have ended. It is called off the loop, after the loop has ended.
func (r *Runner) Wait() {
	r.cancel()
	r.goroutines.wait()
}
