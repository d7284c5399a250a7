package pgwire

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/txn"
)

// copyIn waits for a statement that may be COPY FROM STDIN, and passes the client's data on. Nothing else may be sent
// meanwhile: the server would ignore a Sync, and fail at any other message.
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

// isCopyMessage reports false for a message that a server ignores during COPY, and for one at which it disconnects.
func (c *client) isCopyMessage(m wire.Message) bool {
	switch m.Kind() {
	case wire.CopyData, wire.CopyDone, wire.CopyFail:
		return true
	case wire.Flush, wire.Sync: // a driver sends them behind any Execute
	default:
		c.Disconnect(sqlerr.Refuse(sqlerr.ProtocolViolation, "",
			"unexpected message type 0x%02X during COPY from stdin", m.Kind()))
	}
	return false
}

// Relay implements exec.Client.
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

// PollCopy implements exec.Client. It takes no message while the client does not read its notices.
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

// AwaitInput implements exec.Client.
func (c *client) AwaitInput() {
	if c.Backlogged() {
		c.Task().Suspend()
	} else if c.worker.in.frame(0) == nil {
		c.worker.in.await(0)
	}
}
