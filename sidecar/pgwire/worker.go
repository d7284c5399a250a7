package pgwire

import (
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/panics"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/task"
	"ringside/sidecar/pgwire/internal/txn"
)

// maxPipelined is how many answers a session may owe before the sidecar waits for them, instead of reading more of the
// client's messages.
const maxPipelined = 4096

// worker is a coroutine that serves one client for as long as that has something to do. It reads the client's messages
// in order, and answers them. An idle worker is reused for other clients of its engine.
type worker struct {
	// Batch is the state of the messages that the next ReadyForQuery answers, with the output to the client.
	txn.Batch
	// co is the coroutine on which the worker's code runs.
	co *task.Coroutine
	// e is the event loop that owns the worker.
	e *engine
	// c is the client that the worker is serving. It is nil while the worker is idle and kept for reuse.
	c *client
	// idle is true once the worker has finished all that its client had to do. It is false while the worker merely
	// waits.
	idle bool

	// in buffers the client's messages.
	in input
	// mark is the position in the client's messages from which a retry would handle them again: the first message after
	// the last ReadyForQuery, or the last Flush since then.
	mark mark
	// record makes the record of each statement, for the statistics.
	record recorder

	// current is the statement that was analyzed last. It aliases the input, and the next analysis overwrites it.
	current exec.Statement
	// binding is the decoded Bind message that is being served, or the one that follows the present Parse. It aliases
	// the input, and the next Bind overwrites it.
	binding wire.Binding
	// cached answers SELECTs by key from cached rows. It is nil until it is needed.
	cached *cachedRead
	// results answers SELECTs from cached results and from replicas.
	results resultRead
}

// newWorker returns a worker of e that has no client. Its coroutine serves the assigned client whenever it is resumed.
func newWorker(e *engine) *worker {
	w := &worker{e: e, co: &task.Coroutine{}}
	w.co.Start(func() {
		for {
			w.serve()
			w.idle = true
			w.co.Suspend()
		}
	})
	return w
}

// assign makes w the worker of c, by connecting its input, output, recorder and coroutine to that client.
func (w *worker) assign(c *client) {
	w.c = c
	w.in.c = c
	w.results.w = w
	w.idle = false
	w.Out.Reset(c.conn, &w.e.counts.Sent)
	w.Out.Watcher = &w.record
	w.record.assign(w.e.observer, c)
	c.Employ(w.co, &w.Batch)
}

// reset detaches an idle worker from its client, and frees its large buffers, so that it can be kept for any other
// client.
func (w *worker) reset() {
	large := cap(w.in.buf) > wire.MaxSpare
	// The statement and the binding alias the input buffer, and have grown with it.
	if large {
		w.current = exec.Statement{}
		w.binding = wire.Binding{}
	}
	if r := w.cached; large || r != nil && max(cap(r.row.Body), cap(r.dataRow)) > wire.MaxSpare {
		w.cached = nil
	}
	w.results.shrink(large)
	w.c = nil
	w.in = input{buf: wire.Spare(w.in.buf)}
	w.record.assign(nil, nil)
	w.Recycle(large)
}

// serve is the worker's main loop. It greets a new client, and answers its messages until the input is used up. If the
// client is disconnected, serve ends its transaction and releases its sessions.
func (w *worker) serve() {
	defer w.recoverClient()
	c := w.c
	if !c.Greeted() && !c.gone() {
		w.greet()
	}
	for !c.gone() {
		if tx := c.Current(); tx != nil {
			tx.AbandonIfMoved()
		}
		w.deliverNotifications()
		switch {
		case w.e.onDrained != nil && !c.InBlock():
			c.Disconnect(errShutdown)
		case len(w.in.unread()) > 0:
			c.FollowDefaults()
			w.runBatch()
		case c.eof:
			c.Disconnect(nil)
		default:
			c.conn.ResumeRead()
			c.limitIdlenessAfterReady()
			return
		}
	}
	c.Leave()
}

// recoverClient recovers from a panic in serve, which defers it. It reports the panic, disconnects the client and
// closes its sessions, and resets the worker. Other clients are not affected.
func (w *worker) recoverClient() {
	recovered := recover()
	if recovered == nil {
		return
	}
	e := w.e
	c := w.c
	if e.runner.Abandoned() {
		panic(task.Unwind{})
	}
	p := panics.From(recovered)
	defer panics.Fatal()
	e.panics.Report(p)
	w.results.end(false)
	c.Recover(p)
	*w = worker{co: w.co, e: e}
	w.assign(c)
}

// greet completes the start-up of a client that has authenticated: it sends ParameterStatus, BackendKeyData and the
// first ReadyForQuery. It disconnects the client if its settings cannot be established.
func (w *worker) greet() {
	c := w.c
	if err := c.Greet(); err != nil {
		report := sqlerr.ForClient(err)
		w.e.countError(report.Code)
		c.Disconnect(report)
		return
	}
	w.reportParameters()
	key := &pgproto3.BackendKeyData{ProcessID: c.ID, SecretKey: wire.Int4(c.secret)}
	w.Out.Write(wire.AppendMessage(nil, key))
	w.ready()
}

// ready writes ParameterStatus for any changed parameters, and then ReadyForQuery. It sends the client all output that
// was held back.
func (w *worker) ready() {
	if w.c.ParametersChanged {
		w.reportParameters()
	}
	var space [wire.HeaderSize + 1]byte
	w.Out.Write(append(wire.AppendHeader(space[:0], wire.Ready, 1), w.c.Status()))
	w.Out.Release()
}

// reportParameters writes a ParameterStatus for each parameter whose value differs from what the client was last told,
// as a server does before ReadyForQuery.
func (w *worker) reportParameters() {
	c := w.c
	now := c.Parameters()
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if was, told := c.reportedParameters[name]; !told || was != now[name] {
			w.Out.Write(wire.AppendMessage(nil, &pgproto3.ParameterStatus{Name: name, Value: now[name]}))
		}
	}
	c.reportedParameters = now
}

// deliverNotifications sends the client its queued notifications, unless it is in a transaction block.
func (w *worker) deliverNotifications() {
	if c := w.c; len(c.notifications) > 0 && !c.InBlock() {
		w.Out.Pass(c.notifications)
		c.notifications = nil
	}
}

// next waits for the client's next message, and consumes it. The message is valid until the following call. If the
// session owes more than maxPipelined answers, next waits for those first. It rules out a retry of the client's request
// once the messages kept for that exceed maxRetryInput. It fails if the client has left or the session has an error.
func (w *worker) next() (wire.Message, error) {
	if s := w.c.Session(); s != nil && !s.Copying() && s.Owed() > maxPipelined {
		if err := w.drain(); err != nil {
			return nil, err
		}
	}
	w.in.trim(&w.Batch)
	m, err := w.in.peek(0)
	w.in.read += len(m)
	return m, err
}

// drain waits for all answers that the transaction's present session owes, and returns the first error among them. The
// worker calls it before it writes an answer of its own, so that the client gets all answers in order. If there is no
// error and no retry is possible any more, drain also makes the changes to the client's prepared statements final.
func (w *worker) drain() error {
	if s := w.c.Session(); s != nil {
		if err := s.Await(); err != nil {
			return err
		}
	}
	if !w.Retryable() {
		w.c.statements.commit()
	}
	return nil
}

// answer gives the client a message of the type kind that has no body, after all the answers that its session owes.
func (w *worker) answer(kind byte) error {
	err := w.drain()
	if err == nil {
		w.Out.WriteEmpty(kind)
	}
	return err
}
