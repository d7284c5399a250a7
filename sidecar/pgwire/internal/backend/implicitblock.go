package backend

import (
	"fmt"

	"ringside/internal/sql/wire"
)

// implicitBlock tracks a transaction that a Query has left open. Before version 18, a Query commits the extended
// messages that precede it. From then on:
//
//  1. The sidecar sends Execute for a statement of its own, without Sync, and then a client's Query.
//  2. The server begins an implicit transaction block for the Query, and leaves it open.
//  3. Unless the sidecar ends it, the session is not idle when it returns to the pool, and is closed uncommitted.
type implicitBlock struct {
	outlastsQuery bool // the server has version 18 or later
	mayBeOpen     bool
}

// newImplicitBlock takes a server_version such as "18beta1" or "15.4 (Debian)".
func newImplicitBlock(version string) implicitBlock {
	var major int
	_, _ = fmt.Sscanf(version, "%d", &major) // it stays 0 for a server that has reported none
	return implicitBlock{outlastsQuery: major >= 18}
}

// note records that a message of this kind is sent. inPipeline says that extended messages precede it without a Sync,
// and that the session was outside a transaction before those.
func (b *implicitBlock) note(kind byte, inPipeline bool) {
	switch {
	case kind == wire.Sync:
		b.mayBeOpen = false
	case endsWithReady(kind) && inPipeline:
		b.mayBeOpen = b.outlastsQuery
	}
}

// resumeImplicitBlock sends a Parse that does nothing, so that the next Sync commits the block. A Sync right after the
// Query would report an idle session without committing, and the next statement would fail with XX000.
func (be *Backend) resumeImplicitBlock() {
	const name, sql = "ringside_sync", "-- ringside: end of a pipeline"
	be.conn.SetOut(wire.AppendParse(be.conn.Out(64), name, []byte(sql), nil))
	be.expect(reply{to: wire.Parse, use: Discard})
	be.sendReference(wire.OfStatement, name, reply{to: wire.Close, use: Discard})
}
