package pgwire

import (
	"ringside/internal/sql/exec"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// mark is where in the client's messages the mark of a txn.Batch is.
type mark struct {
	input   int // offset
	version int // of the client's statements
}

// runBatch serves the messages that one ReadyForQuery answers. It repeats them after a conflict, if it can.
func (w *worker) runBatch() {
	c := w.c
	w.Begin()
	c.requested = w.e.runner.Now()
	w.in.discardRead()
	w.setMark()
	err := w.attempt()
	for ; err != nil; err = w.attempt() {
		w.results.end(false)
		if err = w.rewind(err); err != nil {
			w.record.fail(err)
			w.fail(err)
			break
		}
	}
	w.results.end(true)
	w.record.end()
	c.statements.commit()
	w.releaseMemory()
	if w.Synced {
		w.e.counts.QueryTime += w.e.runner.Now().Sub(c.requested)
		w.Out.Confirm()
		w.deliverNotifications()
		w.ready()
	}
}

// releaseMemory follows a batch. What the client keeps was reserved as its input, or as rows.
func (w *worker) releaseMemory() {
	c := w.c
	if w.in.shrink() {
		w.current = exec.Statement{}
		w.binding = wire.Binding{}
		w.Router().Shrink()
	}
	c.Memory.Set(memory.Input, 0)
	c.Memory.Set(memory.Trees, 0)
	c.Memory.Set(memory.Statements, c.statements.bytes())
	if c.Memory.Has(memory.Rows) {
		c.Memory.Set(memory.Rows, c.portals.holds())
	}
}

// attempt handles the messages from the mark to the end of the batch.
func (w *worker) attempt() error {
	for !w.Synced {
		m, err := w.next()
		if err == nil {
			err = w.handle(m)
		}
		if err != nil {
			return err
		}
		if w.c.Current() == nil && !w.Synced && len(w.in.unread()) == 0 && !w.Out.Holds() {
			return nil // nothing is under way, as after Flush or the rest of a failed COPY
		}
	}
	if tx := w.c.Current(); tx != nil {
		if err := tx.Conclude(); err != nil {
			return err
		}
	}
	w.Concluded()
	return nil
}

func (w *worker) handle(m wire.Message) error {
	w.record.message(m.Kind())
	switch m.Kind() {
	case wire.Query:
		return w.query(m)
	case wire.Parse:
		return w.parse(m)
	case wire.Bind:
		return w.bind(m)
	case wire.Describe:
		return w.describe(m)
	case wire.Execute:
		return w.execute(m)
	case wire.Close:
		return w.close(m)
	case wire.Flush:
		return w.flush()
	case wire.FunctionCall:
		return w.callFunction(m)
	case wire.Sync:
		w.Synced = true
	case wire.CopyData, wire.CopyDone, wire.CopyFail: // a server ignores them outside COPY
	case wire.Terminate:
		w.c.Disconnect(nil)
	default:
		w.c.Disconnect(sqlerr.Refuse(sqlerr.ProtocolViolation, "", "invalid frontend message type %d", m.Kind()))
	}
	return nil
}

// flush gives the client all answers so far.
func (w *worker) flush() error {
	var err error
	if tx := w.c.Current(); tx != nil && tx.Inert() && !w.c.portals.used {
		err = tx.Conclude() // statements were only prepared, and the client may not run one for long
	} else {
		err = w.drain()
	}
	if err != nil {
		return err
	}
	w.Out.Release()
	w.setMark()
	return nil
}

func (w *worker) setMark() {
	w.mark = mark{input: w.in.read, version: w.c.statements.version()}
	w.Mark(w.c.portals.used)
	w.record.mark()
}

// rewind takes the batch back to its mark and returns nil, if err allows that. Otherwise it returns the error for the
// client.
func (w *worker) rewind(err error) error {
	pause, err := w.Rewind(err)
	if err != nil {
		return err
	}
	w.in.read = w.mark.input
	w.record.rewind()
	w.c.statements.revert(w.mark.version)
	if pause == 0 {
		return nil
	}
	return w.c.Task().Sleep(pause)
}

// fail tells the client of err, and then does what a server does: it aborts the transaction, and skips to Sync.
func (w *worker) fail(err error) {
	c := w.c
	if c.gone() {
		return
	}
	w.e.countError(sqlerr.ForClient(err).Code)
	w.Fail(err)
	for !w.Synced && !c.gone() {
		w.Out.Release()
		if m, err := w.next(); err == nil && (m.Kind() == wire.Sync || m.Kind() == wire.Terminate) {
			_ = w.handle(m) // neither fails
		} else if err != nil && !c.gone() {
			c.Current().Abort() // the session is lost
		}
	}
}
