package schema

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

var errClosed = errors.New("this sidecar is shutting down")

// Flight runs one load at a time, on a goroutine that its Watcher owns. A load goes on when its callers have stopped
// waiting, so one that takes longer than any caller has still ends, and serves the next. It is safe for concurrent use.
type Flight struct {
	watcher *Watcher
	begun   atomic.Uint64

	mu      sync.Mutex
	running *Load // nil: none
	queued  *Load // it begins when running has ended; nil: none
}

// Load is one run of a Flight.
type Load struct {
	run       func(context.Context) error
	requested time.Time // it begins no earlier
	done      chan struct{}
	err       error // set before done is closed
}

// NewFlight returns a Flight whose loads end with Close at the latest.
func (w *Watcher) NewFlight() *Flight { return &Flight{watcher: w} }

// Begun returns the number of the last load that has begun. The first is 1.
func (f *Flight) Begun() uint64 { return f.begun.Load() }

// Do waits for a load that begins after the call, since an earlier one may have missed what the caller has just
// committed. Concurrent callers share it, so the error may be that of another caller's run. ctx ends only the wait.
func (f *Flight) Do(ctx context.Context, run func(context.Context) error) error {
	f.mu.Lock()
	load := f.enqueue(run)
	f.mu.Unlock()
	return load.Wait(ctx)
}

// Since returns a load that has not ended and that begins at t or later. It starts one if need be, and does not wait.
// t must not be in the future.
func (f *Flight) Since(t time.Time, run func(context.Context) error) *Load {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.running != nil && !f.running.requested.Before(t) {
		return f.running
	}
	return f.enqueue(run)
}

// enqueue returns the next load to begin. f.mu is held.
func (f *Flight) enqueue(run func(context.Context) error) *Load {
	if f.queued != nil {
		return f.queued
	}
	load := &Load{run: run, done: make(chan struct{})}
	switch {
	case f.running != nil:
		f.queued = load
	case f.watcher.start(f.work):
		f.begin(load)
	default:
		load.err = errClosed
		close(load.done)
	}
	return load
}

// begin makes load the running one. f.mu is held.
func (f *Flight) begin(load *Load) {
	load.requested = time.Now()
	f.running, f.queued = load, nil
	f.begun.Add(1)
}

// work runs loads until none is queued.
func (f *Flight) work(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.running != nil {
		load := f.running
		f.mu.Unlock()
		load.err = f.watcher.runLoad(ctx, load)
		f.mu.Lock()
		close(load.done)
		f.running = nil
		if f.queued != nil {
			f.begin(f.queued)
		}
	}
}

// Wait returns the error of the load, or that of ctx if it ends first.
func (l *Load) Wait(ctx context.Context) error {
	select {
	case <-l.done:
		return l.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// runLoad turns a panic into an error, since clients write the definitions that a load reads.
func (w *Watcher) runLoad(ctx context.Context, load *Load) (err error) {
	if w.Panics == nil {
		return load.run(ctx)
	}
	if p := w.Panics.Run(func() { err = load.run(ctx) }); p != nil {
		return p
	}
	return err
}

// start runs work on a goroutine, with a context that Close ends. It reports false after Close.
func (w *Watcher) start(work func(context.Context)) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return false
	}
	if w.life == nil {
		w.life, w.end = context.WithCancel(context.Background())
	}
	w.workers.Go(func() { work(w.life) })
	return true
}

// Close ends the loads of all flights, and waits for them. Later ones fail at once.
func (w *Watcher) Close() {
	w.mu.Lock()
	w.closed = true
	if w.end != nil {
		w.end()
	}
	w.mu.Unlock()
	w.workers.Wait()
}
