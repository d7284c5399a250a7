package commit

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
)

// This file commits a transaction that has only read, and has called functions which are not expected to write. The
// sidecar sends
//
//	savepoint; the check; commit
//
// behind the last statement. A transaction without an id has changed nothing that a guard, a report or a probe is
// about. One that has an id is stopped, and goes the long way as in plain.go.

// callEffects are those that such a transaction may have.
const callEffects = bind.Writes | bind.Opaque | bind.ChangesSettings | bind.LocalSettings

// unwrittenStatement stops the commit if the transaction has an id. $1 is as in unseenStatement.
var unwrittenStatement = wire.Own(`select ringside.stop(false)
where pg_catalog.pg_current_xact_id_if_assigned() is not null
or $1::pg_catalog.int4 operator(pg_catalog.>) 0 and pg_catalog.clock_timestamp() operator(pg_catalog.>)
(pg_catalog.now() operator(pg_catalog.+) ($1 operator(pg_catalog.*) '1 millisecond'::pg_catalog.interval))`)

// likelyUnwritten reports whether the way IfUnwritten is worth trying.
func (s situation) likelyUnwritten() bool {
	return s.OnlyCalls && s.Effects&^callEffects == 0 && !s.shapeWaits
}

// sendUnwrittenCheck returns the check whose failure the long way cures.
func (r *run) sendUnwrittenCheck(b *Branch, running bool) (checks span) {
	var maxAge uint32
	if running {
		maxAge = r.maxAge()
	}
	b.Post(commitSavepointStatement, wire.NoArguments)
	checks.from = b.Next()
	b.Post(unwrittenStatement, wire.BinaryArguments(wire.Int4(maxAge)))
	checks.until = b.Next()
	return checks
}
