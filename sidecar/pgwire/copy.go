package pgwire

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/txn"
)

// copyIn waits until the statement just sent to s asks for COPY data or ends. If it asks, copyIn forwards the client's
// data up to CopyDone or CopyFail. Nothing else may be sent to s meanwhile: the server would ignore a Sync, and fail at
// any other message.
func (w *worker) copyIn(s *txn.Session) error {
	if copying, err := s.AwaitCopy(); !copying {
		return err
	}
	w.Out.Release()
	for {
		m, err := w.next()
		if err != nil {
			return err
		}
		if w.c.isCopyMessage(m) {
			if s.ForwardCopy(m); m.Kind() != wire.CopyData {
				return nil
			}
		}
	}
}

// isCopyMessage reports whether m is CopyData, CopyDone or CopyFail, for a client that is in COPY FROM STDIN. As a
// server does, it ignores Flush and Sync, and disconnects the client at any other message.
func (c *client) isCopyMessage(m wire.Message) bool {
	switch m.Kind() {
	case wire.CopyData, wire.CopyDone, wire.CopyFail:
		return true
	case wire.Flush, wire.Sync:
		// A driver sends these messages behind any Execute.
	default:
		c.Disconnect(sqlerr.Refuse(sqlerr.ProtocolViolation, "",
			"unexpected message type 0x%02X during COPY from stdin", m.Kind()))
	}
	return false
}

// Relay sends st to session as a Query, and relays the whole answer to the client. For COPY FROM STDIN it forwards the
// client's data too. It implements exec.Client.
func (c *client) Relay(session exec.Session, st *exec.Statement) error {
	s := session.(*txn.Session)
	backend.Query(s.Backend, st.SQL, backend.Relay)
	if st.Plan.Effects.Has(bind.CopyIn) {
		if err := c.worker.copyIn(s); err != nil {
			return err
		}
	}
	return s.Settle()
}

// PollCopy consumes and returns the client's next message of a COPY FROM STDIN, or returns nil if none has arrived. It
// takes no message while the client does not read its notices. It skips Flush and Sync, and disconnects the client at
// any other message that does not belong to COPY. It implements exec.Client.
func (c *client) PollCopy() wire.Message {
	for w := c.worker; !c.gone() && !c.Backlogged(); {
		w.in.trim(&w.Batch)
		m := w.in.frame(0)
		if w.in.read += len(m); m == nil || c.isCopyMessage(m) {
			return m
		}
	}
	return nil
}

// AwaitInput waits for an event after which PollCopy may have a message: more input, or room in the client's output. It
// may return early. It disconnects a client that will send no more. It implements exec.Client.
func (c *client) AwaitInput() {
	if c.Backlogged() {
		c.Task().Suspend()
	} else if c.worker.in.frame(0) == nil {
		c.worker.in.await(0)
	}
}
