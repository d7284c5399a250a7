package pgwire

import (
	"context"
	"slices"
	"time"

	"ringside/internal/failpoint"
	"ringside/internal/panics"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
)

// maxPipelined is how many answers a session may owe before the worker waits for them.
const maxPipelined = 4096

// worker serves one client for as long as that has something to do, as a coroutine. This file has its life and its
// ways to wait. A method that waits lets the loop run, so the client and its sessions may change meanwhile.
type worker struct {
	coroutine
	e    *engine
	c    *client
	idle bool // it has nothing more to do

	in    input
	out   output
	batch batch

	awaitsInput bool
	ending      bool          // it is ending a transaction, which nothing may interrupt
	call        func()        // that an offloaded function wants run
	callPanic   *panics.Error // of the last call
	notBefore   time.Time     // the earliest acknowledgement of the transaction's commit; zero: at once
	waits       []func()      // must also return before that acknowledgement

	// Memory that is reused from statement to statement.
	scanner syntax.Scanner
	current statement
	binding binding
	route   plan.Route
	scratch []byte
	cached  *cachedRead // nil until it is needed
}

func newWorker(e *engine) *worker {
	w := &worker{e: e}
	w.start(func() {
		for {
			w.serve()
			w.idle = true
			w.suspend()
		}
	})
	return w
}

func (w *worker) assign(c *client) {
	w.c, w.idle = c, false
	w.out.conn, w.out.sent = c.conn, &w.e.counts.sent
}

// reset prepares an idle worker for any client.
func (w *worker) reset() {
	if cap(w.in.buf) > maxSpareBuffer { // these alias it, and have grown with it
		w.scanner, w.current, w.binding, w.route = syntax.Scanner{}, statement{}, binding{}, plan.Route{}
		w.cached = nil
	}
	if r := w.cached; r != nil && max(cap(r.row.Body), cap(r.dataRow)) > maxSpareBuffer {
		w.cached = nil
	}
	w.c, w.in, w.out = nil, input{buf: spare(w.in.buf)}, output{held: spare(w.out.held), pending: w.out.pending[:0]}
	w.scratch = spare(w.scratch)
}

// serve returns when the client has nothing to do.
func (w *worker) serve() {
	defer w.recoverClient()
	c := w.c
	if c.settings == nil && !c.gone {
		w.greet()
	}
	for !c.gone {
		w.abandonIfMoved()
		w.deliverNotifications()
		switch {
		case w.e.drained != nil && !c.inTransaction():
			c.disconnect(errShutdown)
		case len(w.in.unread()) > 0:
			w.followDefaults()
			w.runBatch()
		case c.eof:
			c.disconnect(nil)
		default:
			c.conn.ResumeRead()
			c.limitIdleness()
			return
		}
	}
	w.leave()
}

func (w *worker) deliverNotifications() {
	if c := w.c; len(c.notifications) > 0 && !c.inTransaction() {
		w.out.pass(c.notifications)
		c.notifications = nil
	}
}

// interrupted returns why the batch must not go on, or nil.
func (w *worker) interrupted() error {
	switch {
	case w.c.gone:
		return errGone
	case w.c.cancelled:
		return errCancelled
	}
	return nil
}

// primary returns the session of the client's transaction, or nil.
func (w *worker) primary() *backend {
	if w.c.tx == nil {
		return nil
	}
	return w.c.tx.backend
}

// next waits for the client's next message, which is valid until the following call. It returns early with an error of
// the transaction's session, since the client may be waiting to be told.
func (w *worker) next() (message, error) {
	if be := w.primary(); be != nil && !be.copying && be.replies.len() > maxPipelined {
		if err := w.drain(); err != nil {
			return nil, err
		}
	}
	w.trimInput()
	m, err := w.peek(0)
	w.in.read += len(m)
	return m, err
}

// peek waits for the message that begins offset bytes into the unread input.
func (w *worker) peek(offset int) (message, error) {
	c := w.c
	for {
		be := w.primary()
		switch {
		case c.gone:
			return nil, errGone
		case be != nil && be.failure.err != nil:
			return nil, be.takeError()
		case c.conn.Full():
			c.limitIdleness()
			w.suspend()
			continue
		case be != nil && be.lost == nil && be.conn.Full():
			w.suspend()
			continue
		}
		if m := w.frame(w.in.unread()[offset:]); m != nil {
			return m, nil
		}
		if c.eof {
			c.disconnect(nil)
		}
		if !c.gone {
			w.awaitInput()
		}
	}
}

// frame returns the message that in begins with, or nil if it is incomplete. After a bad length no later message can
// be found, so the client is disconnected.
func (w *worker) frame(in []byte) message {
	if len(in) < headerSize {
		return nil
	}
	switch size, limit := messageSize(in), w.e.cfg.MaxMessage; {
	case size < headerSize:
		w.c.disconnect(refuse(stateProtocolViolation, "", "invalid message length"))
	case size > limit:
		w.c.disconnect(refuse(stateLimitExceeded, "Send less at a time, or raise postgres.max_message.",
			"a message of %d bytes exceeds the limit of %d", size, limit))
	case size <= len(in):
		return message(in[:size:size])
	}
	return nil
}

func (w *worker) awaitInput() {
	w.c.limitIdleness()
	w.c.conn.ResumeRead()
	w.awaitsInput = true
	w.suspend()
	w.awaitsInput = false
}

// await waits for all answers that be owes, and returns the first error among them.
func (w *worker) await(be *backend) error {
	if be.busy() && be.unsynced {
		be.sendEmpty(msgFlush)
	}
	be.awaited = true
	be.resume()
	for be.busy() || be.cancels > 0 && be.lost == nil { // a late cancel cannot harm a session that has ended
		w.suspend()
	}
	be.awaited = false
	return be.takeError()
}

// drain awaits the transaction's session, so that an answer of the worker's own takes its place in the order.
func (w *worker) drain() error {
	if be := w.primary(); be != nil {
		if err := w.await(be); err != nil {
			return err
		}
	}
	if !w.repeatable() {
		w.c.statements.commit()
	}
	return nil
}

// settle is await that leaves the server ready for a query, whatever has failed.
func (w *worker) settle(be *backend) (first error) {
	if be.copying {
		be.conn.SetOut(appendTextMessage(be.conn.Out(64), msgCopyFail, "the sidecar has ended the copy"))
		be.copying = false
	}
	for {
		if be.unsynced || be.skipping {
			be.sync()
		}
		if err := w.await(be); first == nil {
			first = err
		}
		if !be.skipping {
			return first
		}
	}
}

// exec runs statements of the engine's own by the simple protocol.
func (w *worker) exec(be *backend, sql string) error {
	sendQuery(be, sql, discard)
	return w.settle(be)
}

// fetch runs a statement of the engine's own, and returns its rows in binary.
func (w *worker) fetch(be *backend, st *statement, values ...[]byte) ([][][]byte, error) {
	be.run(st, appendArguments(nil, values...), collect)
	err := w.settle(be)
	rows := be.rows
	be.rows = nil
	return rows, err
}

// sleep waits for d, unless the batch is interrupted.
func (w *worker) sleep(d time.Duration) error {
	c, over := w.c, false
	timer := w.e.loop.AfterFunc(d, func() {
		over = true
		c.wake()
	})
	defer timer.Stop()
	for !over && w.interrupted() == nil {
		w.suspend()
	}
	return w.interrupted()
}

// offload runs fn on a goroutine, and waits for it. fn may use the worker's own memory; for all else it calls onLoop.
// A panic of fn goes on in the worker.
func (w *worker) offload(fn func(context.Context)) {
	e, c := w.e, w.c
	var result struct {
		done     bool
		panicked *panics.Error
	}
	e.goroutines.Go(func() {
		result.panicked = panics.Catch(func() { fn(e.ctx) })
		e.loop.Submit(func() {
			result.done = true
			c.wake()
		})
	})
	e.loop.Yield()
	for !result.done {
		if call := w.call; call != nil {
			w.call = nil
			call()
			continue
		}
		w.suspend()
	}
	if result.panicked != nil {
		panic(result.panicked)
	}
}

// onLoop is called by an offloaded function. It has the worker run fn, and returns false if the engine stops first.
// A panic of fn unwinds the offloaded function first, since that uses the worker's memory.
func (w *worker) onLoop(fn func()) bool {
	e, done := w.e, make(chan struct{})
	e.loop.Submit(func() {
		w.call = func() {
			w.callPanic = panics.Catch(func() {
				failpoint.At(failpoint.SQLCalledBack)
				fn()
			})
			if e.stopped {
				panic(unwind{}) // Catch has taken it
			}
			close(done)
			e.loop.Yield()
		}
		w.c.wake()
	})
	select {
	case <-done:
		if w.callPanic != nil {
			panic(w.callPanic)
		}
		return true
	case <-e.ctx.Done():
		return false
	}
}

// leave ends the transaction of a client that is gone, and releases its sessions.
func (w *worker) leave() {
	if w.c.tx != nil {
		w.rollback()
		w.endTransaction()
	}
	for _, be := range slices.Clone(w.c.backends) {
		w.discardState(be)
		w.release(be)
	}
}
