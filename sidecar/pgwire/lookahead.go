package pgwire

import "ringside/internal/sql/wire"

// EndsBatch reports whether the unread input has at most one more Execute before its next Sync. It does not wait, and
// reports false unless that is certain from what has arrived. It implements txn.Frontend.
func (c *client) EndsBatch() bool {
	for offset, executes := 0, 0; executes < 2; {
		m := c.worker.in.frame(offset)
		if m == nil {
			return false
		}
		switch offset += len(m); m.Kind() {
		case wire.Sync:
			return true
		case wire.Execute:
			executes++
		case wire.Query, wire.FunctionCall:
			return false
		}
	}
	return false
}
