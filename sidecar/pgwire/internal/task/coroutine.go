package task

import "iter"

// Coroutine runs sequential code on the event loop. The code suspends where it would block, and the loop resumes it
// after each event that may concern it. Only one of the two runs at a time, so they share memory without locks, and
// switching bypasses the scheduler.
type Coroutine struct {
	next    func() (struct{}, bool)
	stop    func()
	yield   func(struct{}) bool
	running bool
}

// Unwind is the panic by which Stop ends suspended code. Code that recovers it must panic with it again.
type Unwind struct{}

// Start prepares the coroutine to run body at the first Resume.
func (co *Coroutine) Start(body func()) {
	co.next, co.stop = iter.Pull(func(yield func(struct{}) bool) {
		defer func() {
			if r := recover(); r != nil && r != (Unwind{}) {
				panic(r)
			}
		}()
		co.yield = yield
		body()
	})
}

// Resume runs the code until it suspends. Called by that code itself, it does nothing.
func (co *Coroutine) Resume() {
	if !co.running {
		co.running = true
		co.next()
		co.running = false
	}
}

// Suspend returns at the next Resume, which may have any reason: the caller checks its condition in a loop.
func (co *Coroutine) Suspend() {
	if !co.yield(struct{}{}) {
		panic(Unwind{})
	}
}

// Stop unwinds the code from where it is suspended.
func (co *Coroutine) Stop() { co.stop() }
