package backend

import "ringside/internal/sql/wire"

// Post sends one of the sidecar's own statements, of which only an error matters.
func (be *Backend) Post(st *wire.Statement, arguments []byte) { be.Run(st, arguments, Discard) }
