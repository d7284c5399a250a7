package backend

import "ringside/internal/sql/wire"

// Post sends one of the sidecar's own statements, of which only an error matters.
func (be *Backend) Post(st *wire.Statement, arguments []byte) { be.Run(st, arguments, Discard) }

// Revalidate has the server take the locks of one of the sidecar's own statements, and resolve its names again if DDL
// has touched them. It runs nothing, and so costs a tenth of the cheapest query. The statement must return rows.
func (be *Backend) Revalidate(st *wire.Statement) {
	be.DescribeStatement(be.nameOf(st, st.Types), Verify)
}
