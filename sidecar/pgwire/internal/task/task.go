package task

import (
	"context"
	"time"

	"ringside/internal/failpoint"
	"ringside/internal/panics"
	"ringside/internal/sql/sqlerr"
)

// Waker resumes a task's coroutine.
type Waker interface{ Wake() }

// Task is the work for one client. Its methods are called by its coroutine, except where noted.
type Task struct {
	Gone      bool // the client gets no more answers
	Cancelled bool // a CancelRequest has come during this batch

	runner   *Runner
	waker    Waker
	co       *Coroutine // nil while the client is idle
	shielded bool

	call      func()        // that an offloaded function wants run
	callPanic *panics.Error // of the last call
}

// New returns a task that has no coroutine.
func New(r *Runner, w Waker) Task { return Task{runner: r, waker: w} }

// RunOn gives the task a coroutine, or with nil takes it away. It forgets what the last one was doing.
func (t *Task) RunOn(co *Coroutine) { t.co, t.shielded, t.call, t.callPanic = co, false, nil, nil }

// Wake lets the task look at what has changed. It is called by the loop.
func (t *Task) Wake() { t.waker.Wake() }

// Suspend returns after the next Wake, which may have any reason.
func (t *Task) Suspend() { t.co.Suspend() }

// Interrupted returns why the batch must not go on, or nil.
func (t *Task) Interrupted() error {
	switch {
	case t.Gone:
		return sqlerr.ErrGone
	case t.Cancelled:
		return sqlerr.ErrCancelled
	}
	return nil
}

// Shield says that the task is ending a transaction, which neither a request to cancel nor the client's leaving may
// interrupt. The caller defers Restore with the result.
func (t *Task) Shield() (was bool) {
	was, t.shielded = t.shielded, true
	return was
}

// Restore undoes Shield.
func (t *Task) Restore(was bool) { t.shielded = was }

// Shielded reports whether Shield is in force.
func (t *Task) Shielded() bool { return t.shielded }

// WaitAtMost returns when ready holds, or after d.
func (t *Task) WaitAtMost(d time.Duration, ready func() bool) {
	over := false
	timer := t.runner.AfterFunc(d, func() {
		over = true
		t.Wake()
	})
	defer timer.Stop()
	for !over && !ready() {
		t.Suspend()
	}
}

// Sleep waits for d, unless the batch is interrupted.
func (t *Task) Sleep(d time.Duration) error {
	t.WaitAtMost(d, func() bool { return t.Interrupted() != nil })
	return t.Interrupted()
}

// Offload runs fn on a goroutine, and waits for it. fn may use the task's own memory; for all else it calls OnLoop. A
// panic of fn goes on in the task.
func (t *Task) Offload(fn func(context.Context)) {
	var result struct {
		done     bool
		panicked *panics.Error
	}
	t.runner.Go(func(ctx context.Context) {
		result.panicked = panics.Catch(func() { fn(ctx) })
		t.runner.Submit(func() {
			result.done = true
			t.Wake()
		})
	})
	t.runner.Yield()
	for !result.done {
		if call := t.call; call != nil {
			t.call = nil
			call()
			continue
		}
		t.Suspend()
	}
	if result.panicked != nil {
		panic(result.panicked)
	}
}

// OnLoop is called by an offloaded function. It has the task run fn, and returns false if the loop stops first. A panic
// of fn unwinds the offloaded function first, since that uses the task's memory.
func (t *Task) OnLoop(fn func()) bool {
	r, done := t.runner, make(chan struct{})
	r.Submit(func() {
		t.call = func() {
			t.callPanic = panics.Catch(func() {
				failpoint.At(failpoint.SQLCalledBack)
				fn()
			})
			if r.stopped {
				panic(Unwind{}) // Catch has taken it
			}
			close(done)
			r.Yield()
		}
		t.Wake()
	})
	select {
	case <-done:
		if t.callPanic != nil {
			panic(t.callPanic)
		}
		return true
	case <-r.ctx.Done():
		return false
	}
}
