package pgwire

// copyIn waits for a statement that may be COPY FROM STDIN, and passes the client's data on. Nothing else may be sent
// meanwhile: the server would ignore a Sync, and fail at any other message.
func (w *worker) copyIn(be *backend) error {
	if be.unsynced {
		be.sendEmpty(msgFlush)
	}
	for be.busy() && !be.copying {
		w.suspend()
	}
	if !be.copying {
		return be.takeError()
	}
	w.out.release()
	for {
		m, err := w.next()
		if err != nil {
			return err
		}
		switch m.kind() {
		case msgCopyData:
			be.conn.WriteThrough(m)
		case msgCopyDone, msgCopyFail:
			be.conn.Write(m)
			be.copying = false
			return nil
		case msgFlush, msgSync: // a driver sends them behind any Execute
		default:
			w.c.disconnect(refuse(stateProtocolViolation, "",
				"unexpected message type 0x%02X during COPY from stdin", m.kind()))
		}
	}
}
