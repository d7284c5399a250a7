package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
)

// This file saves the queries about a session's state after calls of functions that are not harmless, but that the
// schema knows to leave nothing in the session. The schema may be outdated, so the shard confirms each such saving.

// calls sums up what the schema says of the functions that a transaction has called. The zero value stands for a
// transaction that has neither written nor called any.
type calls struct {
	// likelyWrite is true if a statement is a write, or calls a function that is expected to write. Any function that
	// may write counts while the statement's names may mean something else than in the schema.
	likelyWrite bool
	// mayLeaveState is true if a called function is not proved to leave the session's settings and state alone.
	// Transaction.confirmCalls also sets it, if the functions may have changed since that proof.
	mayLeaveState bool
}

// note records in c whether a statement is likely to write, and whether its functions may leave settings or other state
// in the session. route is the router's analysis of the statement. unsure is true if the statement's names may mean
// something else than in the sidecar's copy of the system catalogs. What that copy says of the functions is then not
// trusted.
func (c *calls) note(route *plan.Route, unsure bool) {
	if route.Effects.Has(bind.Writes) && (unsure || !route.LikelyReads) {
		c.likelyWrite = true
	}
	if route.Effects.Has(bind.Opaque) && (unsure || !route.LeavesNoState) {
		c.mayLeaveState = true
	}
}

// onlyCalls reports whether the transaction has one session, and could have written only through functions that are not
// expected to write. Its commit can then take a shortcut, which merely checks that nothing was written. The result is
// false if the shard lacks ringside's SQL function for that check.
func (tx *Transaction) onlyCalls() bool {
	return !tx.calls.likelyWrite && len(tx.others) == 0 && tx.current.Server.HasPlainWrites
}

// trustsCalls reports whether the sidecar may skip asking s what settings and state the transaction's function calls
// have left there, because its copy of the system catalogs says that they leave none. That copy may be outdated, so the
// caller must then check it against the shard with confirmCalls. The result is false if the transaction has several
// sessions, has run no unknown code (bind.Opaque), or has itself run DDL or left state. It is also false for a session
// that the client keeps, where a name in a function's source may be that of a temporary relation.
func (tx *Transaction) trustsCalls(s *Session) bool {
	return tx.effects.Has(bind.Opaque) && !tx.calls.mayLeaveState && len(tx.others) == 0 && !s.kept &&
		!tx.effects.Has(bind.Alters|bind.SessionState|bind.HiddenState)
}

// confirmCalls reports whether the functions on the shard of s are still defined as when the sidecar judged that the
// transaction's calls leave nothing in the session. If they are, the transaction no longer counts as having run unknown
// code (bind.Opaque). It still counts as a write, so its session is reset for the next client. Otherwise trustsCalls is
// false from then on. Call it once s has given its function stamp, a value that changes with the shard's functions.
//
// The stamp alone does not tell, so the sidecar's copy of the system catalogs must also be the one by which the
// transaction was routed. Otherwise this could happen to two clients, A and B:
//
//  1. A's statement is routed. The function is replaced, and A calls it.
//  2. B's session gives the new stamp. The sidecar loads the schema, and records that stamp.
//  3. A's session gives the recorded stamp.
func (tx *Transaction) confirmCalls(s *Session) bool {
	_, changed := tx.m.code.functions(tx, s)
	if changed || tx.schema != tx.m.Schemas.Current(tx.m.topology()) {
		tx.calls.mayLeaveState = true
		return false
	}
	tx.effects &^= bind.Opaque
	return true
}
