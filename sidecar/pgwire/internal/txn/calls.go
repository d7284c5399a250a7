package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
)

// This file spares a transaction the work after calls of functions that the schema does not find harmless, but knows
// enough of. The schema may be late, so the shard confirms each such saving.

// calls sums up what the schema says of the code in a transaction. The zero value is that of one without any.
type calls struct {
	likelyWrite   bool // a statement is a write, or calls a function that is expected to write
	mayLeaveState bool // it is not proved that the functions leave nothing in the session
}

// note takes a statement. unsure says that its names may mean something else than in the schema.
func (c *calls) note(route *plan.Route, unsure bool) {
	if route.Effects.Has(bind.Writes) && (unsure || !route.LikelyReads) {
		c.likelyWrite = true
	}
	if route.Effects.Has(bind.Opaque) && (unsure || !route.LeavesNoState) {
		c.mayLeaveState = true
	}
}

// onlyCalls gives commit.Facts.OnlyCalls. The check of that commit came with those of plain writes.
func (tx *Transaction) onlyCalls() bool {
	return !tx.calls.likelyWrite && len(tx.others) == 0 && tx.current.Server.HasPlainWrites
}

// trustsCalls reports whether the survey of s may leave out what is asked only for the transaction's functions. In a
// kept session, a name in their sources may be that of a temporary relation.
func (tx *Transaction) trustsCalls(s *Session) bool {
	return tx.effects.Has(bind.Opaque) && !tx.calls.mayLeaveState && len(tx.others) == 0 && !s.kept &&
		!tx.effects.Has(bind.Alters|bind.SessionState)
}

// confirmCalls follows such a survey, and reports whether the shard has the functions that the statements were judged
// by. The transaction then counts as a write, so its session is still reset for the next client.
//
// The stamp alone does not tell:
//
//  1. A's statement is routed. The function is replaced, and A calls it.
//  2. B's survey has the new stamp. The sidecar loads the schema, and records that stamp.
//  3. A's survey has the recorded stamp.
func (tx *Transaction) confirmCalls(s *Session) bool {
	_, changed := tx.m.code.functions(tx, s)
	if changed || tx.schema != tx.m.Schemas.Current(tx.m.topology()) {
		tx.calls.mayLeaveState = true
		return false
	}
	tx.effects &^= bind.Opaque
	return true
}
