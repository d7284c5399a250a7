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

// maxPipelined is how many answers a session may owe before the worker waits for them.
const maxPipelined = 4096

// worker serves one client for as long as that has something to do, as a coroutine. It reads the client's messages in
// order, and answers them.
type worker struct {
	txn.Batch
	co   *task.Coroutine
	e    *engine
	c    *client
	idle bool // it has nothing more to do

	in     input
	mark   mark
	record recorder

	// Memory that is reused from statement to statement.
	current exec.Statement
	binding wire.Binding
	cached  *cachedRead // nil until it is needed
	results resultRead
}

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

// reset prepares an idle worker for any client.
func (w *worker) reset() {
	large := cap(w.in.buf) > wire.MaxSpare
	if large { // these alias it, and have grown with it
		w.current = exec.Statement{}
		w.binding = wire.Binding{}
	}
	if r := w.cached; large || r != nil && max(cap(r.row.Body), cap(r.dataRow)) > wire.MaxSpare {
		w.cached = nil
	}
	w.results.shrink(large)
	w.c, w.in = nil, input{buf: wire.Spare(w.in.buf)}
	w.record.assign(nil, nil)
	w.Recycle(large)
}

// serve returns when the client has nothing to do.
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
		case w.e.drained != nil && !c.InBlock():
			c.Disconnect(errShutdown)
		case len(w.in.unread()) > 0:
			c.FollowDefaults()
			w.runBatch()
		case c.eof:
			c.Disconnect(nil)
		default:
			c.conn.ResumeRead()
			c.awaitQuery()
			return
		}
	}
	c.Leave()
}

// recoverClient is deferred by serve. It confines a panic to the client that met it.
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

// greet ends a client's start-up.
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

func (w *worker) ready() {
	if w.c.ParametersChanged {
		w.reportParameters()
	}
	var space [wire.HeaderSize + 1]byte
	w.Out.Write(append(wire.AppendHeader(space[:0], wire.Ready, 1), w.c.Status()))
	w.Out.Release()
}

// reportParameters tells the client the net change of its parameters, as a server does before ReadyForQuery.
func (w *worker) reportParameters() {
	c, now := w.c, w.c.Parameters()
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if was, told := c.told[name]; !told || was != now[name] {
			w.Out.Write(wire.AppendMessage(nil, &pgproto3.ParameterStatus{Name: name, Value: now[name]}))
		}
	}
	c.told = now
}

func (w *worker) deliverNotifications() {
	if c := w.c; len(c.notifications) > 0 && !c.InBlock() {
		w.Out.Pass(c.notifications)
		c.notifications = nil
	}
}

// next waits for the client's next message, which is valid until the following call.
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

// drain awaits the transaction's session, so that an answer of the worker's own takes its place in the order.
func (w *worker) drain() error {
	if s := w.c.Session(); s != nil {
		if err := s.Await(); err != nil {
			return err
		}
	}
	if !w.Repeatable() {
		w.c.statements.commit()
	}
	return nil
}

// answer gives the client a message without a body, behind the answers that its session owes.
func (w *worker) answer(kind byte) error {
	err := w.drain()
	if err == nil {
		w.Out.WriteEmpty(kind)
	}
	return err
}
