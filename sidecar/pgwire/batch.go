package pgwire

import (
	"ringside/internal/sql/exec"
	"ringside/internal/sql/memory"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// mark is the position in the client's messages from which a batch (the messages up to one ReadyForQuery) is retried:
// its beginning, or its last Flush. txn.Batch keeps the transaction's state at the same point.
type mark struct {
	// input is the offset in input.buf of the first message to handle again.
	input int
	// version identifies the state of the client's prepared statements before the first message to handle again. A
	// retry undoes the Parse and Close messages since then.
	version int
}

// runBatch serves one batch: the messages that one ReadyForQuery answers. After a conflict it retries them if it can,
// and otherwise it gives the client the error. It returns before Sync, without ReadyForQuery, if nothing is under way
// and no input is left, as after a Flush.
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

// releaseMemory frees the large buffers that the messages just answered have left, and lowers the client's reservations
// of memory to what the client keeps: prepared statements and the rows of portals. That cannot exceed the budget, since
// the worker had reserved those bytes as input or as rows.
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
		c.Memory.Set(memory.Rows, c.portals.heldBytes())
	}
}

// attempt makes one attempt at the batch, which is the messages that one ReadyForQuery answers. It handles them from
// their beginning or their last Flush, awaits the answers, and commits unless the client is in a transaction block. It
// returns nil before the end if nothing is left to do or to wait for.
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
			// Nothing is under way, as after a Flush or after the remaining data of a failed COPY.
			return nil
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

// handle serves one message of the client, by calling the method for its type. If it returns an error, the caller
// retries or skips the messages up to Sync.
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
	case wire.CopyData, wire.CopyDone, wire.CopyFail:
		// A server ignores these messages outside COPY.
	case wire.Terminate:
		w.c.Disconnect(nil)
	default:
		w.c.Disconnect(sqlerr.Refuse(sqlerr.ProtocolViolation, "", "invalid frontend message type %d", m.Kind()))
	}
	return nil
}

// flush serves a Flush message: it awaits all answers so far and sends them to the client. A later retry then starts
// from here, since what the client has seen cannot be retried. Outside a transaction block, flush also ends a
// transaction that has only prepared statements, to free its session.
func (w *worker) flush() error {
	var err error
	if tx := w.c.Current(); tx != nil && tx.Inert() && !w.c.portals.used {
		// The client has only prepared statements, and may not run one for a long time. Ending the transaction frees
		// the session.
		err = tx.Conclude()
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

// setMark makes the present point the one from which the client's messages are handled again after a conflict. It
// records the position in the input, and the state of the prepared statements, the transaction and the statistics.
func (w *worker) setMark() {
	w.mark = mark{input: w.in.read, version: w.c.statements.version()}
	w.Mark(w.c.portals.used)
	w.record.mark()
}

// rewind prepares a retry after the error err. If err allows one, rewind takes the input, the prepared statements and
// the transaction back to where setMark was last called, waits for the back-off, and returns nil. Otherwise, or if
// that wait is interrupted, it returns the error to give the client.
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

// fail tells the client of err, and then does what a server does: it aborts the transaction, and skips the client's
// messages up to Sync.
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
			// Neither Sync nor Terminate can fail.
			_ = w.handle(m)
		} else if err != nil && !c.gone() {
			// The error says that the transaction's session is lost.
			c.Current().Abort()
		}
	}
}
