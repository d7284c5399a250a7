package backend

import "ringside/internal/sql/wire"

// The methods of this file block the task of the client that has the session.

// Await waits for all answers that the server owes, and returns the first error among them.
func (be *Backend) Await() error {
	be.Flush()
	be.awaited = true
	be.unpause()
	for be.Busy() || be.cancels > 0 && be.lost == nil { // a late cancel cannot harm a session that has ended
		be.client.Task().Suspend()
	}
	be.awaited = false
	return be.TakeError()
}

// Settle is Await that leaves the server ready for a query, whatever has failed.
func (be *Backend) Settle() (first error) {
	if be.copying {
		be.EndCopy(false)
	}
	for {
		if be.unsynced || be.skipping || be.implicitBlock.mayBeOpen {
			be.Sync()
		}
		if err := be.Await(); first == nil {
			first = err
		}
		if !be.skipping {
			return first
		}
	}
}

// AwaitCopy waits until the server asks for CopyData, or has answered everything without doing so.
func (be *Backend) AwaitCopy() (copying bool, err error) {
	be.Flush()
	for be.Busy() && !be.copying {
		be.client.Task().Suspend()
	}
	if be.copying {
		return true, nil
	}
	return false, be.TakeError()
}

// Exec runs statements of the sidecar's own by the simple protocol.
func (be *Backend) Exec(sql string) error {
	Query(be, sql, Discard)
	return be.Settle()
}

// Fetch runs a statement of the sidecar's own, and returns its rows. Parameters and results are binary.
func (be *Backend) Fetch(st *wire.Statement, values ...[]byte) ([][][]byte, error) {
	be.Run(st, wire.BinaryArguments(values...), Collect)
	err := be.Settle()
	return be.TakeRows(), err
}

// FetchUnnamed returns the next rows of the unnamed portal, at most so many. The client is not given them.
func (be *Backend) FetchUnnamed(limit int) ([][][]byte, error) {
	if err := be.Await(); err != nil {
		return nil, err
	}
	be.TakeRows()
	be.conn.SetOut(wire.AppendExecute(be.conn.Out(32), "", limit))
	be.expect(reply{to: wire.Execute, use: Collect})
	err := be.Await()
	return be.TakeRows(), err
}

// TakeRows returns the rows that were collected since the last call.
func (be *Backend) TakeRows() (rows [][][]byte) {
	rows, be.rows = be.rows, nil
	return rows
}

// TakeLastRow is TakeRows for the last one. It returns nil if there is none.
func (be *Backend) TakeLastRow() [][]byte {
	if rows := be.TakeRows(); len(rows) > 0 {
		return rows[len(rows)-1]
	}
	return nil
}

// TakeTag returns the last CommandComplete of a Query that was not relayed, or "" if none has come since the last call.
func (be *Backend) TakeTag() (tag string) {
	tag, be.tag = be.tag, ""
	return tag
}
