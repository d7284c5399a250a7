package pgwire

import "iter"

// coroutine runs sequential code on the event loop. The code suspends where it would block, and the loop resumes it
// after each event that may concern it. Only one of the two runs at a time, so they share memory without locks, and
// switching bypasses the scheduler.
type coroutine struct {
	next    func() (struct{}, bool)
	stop    func() // unwinds the code from where it is suspended
	yield   func(struct{}) bool
	running bool
}

// unwind is the panic by which stop ends suspended code.
type unwind struct{}

// start prepares the coroutine to run body at the first resume.
func (co *coroutine) start(body func()) {
	co.next, co.stop = iter.Pull(func(yield func(struct{}) bool) {
		defer func() {
			if r := recover(); r != nil && r != (unwind{}) {
				panic(r)
			}
		}()
		co.yield = yield
		body()
	})
}

// resume runs the code until it suspends. Called by that code itself, it does nothing.
func (co *coroutine) resume() {
	if !co.running {
		co.running = true
		co.next()
		co.running = false
	}
}

// suspend returns at the next resume, which may have any reason: the caller checks its condition in a loop.
func (co *coroutine) suspend() {
	if !co.yield(struct{}{}) {
		panic(unwind{})
	}
}
