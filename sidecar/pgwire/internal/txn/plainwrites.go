package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/sidecar/pgwire/internal/plain"
)

// This file tells package plain which statements may be fast-path writes. Such a write changes one table and reaches no
// code of a user, so it can skip ringside's triggers and commit behind a cheaper check. Names with "plain" in this file
// refer to that fast path.

// readEffects are the effects that a statement other than a write may have without taking its transaction off the fast
// path.
const readEffects = bind.Locks | bind.Traces | bind.LocalSettings | bind.ChangesSettings

// staysPlain reports whether st, the statement routed last, runs on one shard, and either only reads tables or may be a
// fast-path write, which changes one table and reaches no code of a user. Those of ringside's triggers that an earlier
// such write has turned off can then stay off.
func (r *Router) staysPlain(st *exec.Statement, p exec.Placement) bool {
	onlyReads := r.route.Effects&^bind.Locks == 0
	return r.isKnown(st) && p.Method == plan.NoMethod && (onlyReads || r.route.Plain != nil)
}

// isKnown reports whether st, the statement routed last, is a query that calls no function of a user, by name or
// through a view, policy, operator or cast. It does not look at triggers, which the caller must check.
func (r *Router) isKnown(st *exec.Statement) bool {
	route := &r.route
	return st.Is(plan.Query) && route.Effects == st.Plan.Effects && !route.HidesCalls && !route.CallsUsers
}

// notePlain records in the transaction whether st, which s is about to run, is a read, a fast-path write (one that
// changes one table and reaches no code of a user), or neither. It returns the description of a fast-path write, and
// otherwise nil. It also updates tx.usesSequence and tx.likelyTokens. Call it once the router has added what the
// statement's functions and triggers may do.
func (r *Router) notePlain(s *Session, st *exec.Statement) *plain.Write {
	tx := r.c.tx
	route := &r.route
	tx.likelyTokens = ""
	known := r.isKnown(st)
	if known && route.Effects&^readEffects == 0 {
		tx.plain.NoteRead()
		return nil
	}
	var w *plain.Write
	if known && r.mayWritePlainly(s, st) {
		m := tx.m
		cluster := plain.Cluster{Schema: route.SchemaSerial, Topology: m.topology(), Keyspaces: m.deps.Keyspaces.Keyspaces()}
		w = m.plain.Of(route.Plain, cluster, m.now())
	}
	if w == nil {
		tx.plain.NoteOther()
		return nil
	}
	tx.plain.NoteWrite(w)
	tx.usesSequence = tx.usesSequence || route.Draws != nil
	if !tx.explicit {
		tx.likelyTokens = w.Tokens(route.WrittenValues)
	}
	return w
}

// mayWritePlainly reports whether st may run in s as a fast-path write, which changes one table and skips ringside's
// triggers. It tests the conditions that do not depend on the shard's system catalogs. An UPDATE that moves rows to
// another shard also inserts and deletes. It may pass, since it then writes on several shards, and so does not commit
// on the fast path.
func (r *Router) mayWritePlainly(s *Session, st *exec.Statement) bool {
	tx := r.c.tx
	route := &r.route
	if route.Plain == nil || route.RunsTriggers || !tx.plain.Possible() || tx.aboveReadCommitted() {
		return false
	}
	standing := tx.standingOverride()
	namesShard := st.Scanned.Hint.Shard != nil || standing.Shard != ""
	namesKey := st.Scanned.Hint.Key != nil || (standing.Key != nil && route.Target != plan.ByKey && route.Sharded)
	return s.Server.HasPlainWrites && !namesShard && !namesKey
}

// checkOrSkip sends s the check that its shard owns the keys in p, or takes the lock that replaces it (Session.check).
// If w is not nil, the statement is a fast-path write of one table, and checkOrSkip may also turn off those of
// ringside's triggers whose work the sidecar does. It turns the triggers on again if the transaction has left the fast
// path, or if the statement runs on several shards.
func (r *Router) checkOrSkip(s *Session, w *plain.Write, p exec.Placement) {
	tx := r.c.tx
	fenced := s.check(p)
	if !tx.plain.Possible() || p.Method != plan.NoMethod {
		tx.endPlainWrite()
		s.plain.SendDue(s.Backend)
	}
	if w == nil || !tx.plain.Possible() {
		return
	}
	if p.Method != plan.NoMethod {
		tx.plain.NoteGuarded(w)
		return
	}
	reporter, keys := w.Keys(r.route.WrittenValues)
	hasKeys := p.Check == exec.CheckKeys && r.route.Target == plan.ByKey
	skip := plain.Skip{Guard: fenced && hasKeys && w.MayBeUnguarded(), Reporter: reporter}
	if !skip.Guard {
		tx.plain.NoteGuarded(w)
	}
	if skip.Guard && tx.isOneWrite() && r.c.batch.canRetryOwnFailure() && s.plain.Vouch(s.Backend, w, tx.m.now()) {
		return
	}
	s.plain.Begin(s.Backend, w, skip)
	if reporter != "" {
		s.TakeKeys(reporter, keys)
	}
}

// isOneWrite reports whether the present statement, a write of one table that reaches no code of a user, is the
// transaction's only query and ends it, outside any transaction block of the client.
func (tx *Transaction) isOneWrite() bool {
	b := tx.c.batch
	isLast := !tx.explicit && !b.MultiStatement && (b.Synced || tx.c.front.EndsBatch())
	return isLast && tx.plain.HasOneWrite()
}

// endPlainWrite has all sessions turn on again, before their next statement, those of ringside's triggers that a simple
// write of one table (a fast-path write) has turned off. Call it before choosing the session for any statement of the
// client, except for COMMIT and those that Router.staysPlain accepts.
func (tx *Transaction) endPlainWrite() {
	if tx.current != nil {
		tx.current.plain.End()
	}
	for _, s := range tx.others {
		s.plain.End()
	}
}

// leavesSessionsClean reports whether a transaction with effects has nonetheless left nothing in its sessions that
// calls for a reset. That is so if it has only made local settings and read, unless it may have run a user's code under
// a changed search path. It is also so if it has used no sequence and no lasting setting or lock, and has committed on
// the fast path (package plain), where the shard confirms that its writes reach no code of a user.
func (tx *Transaction) leavesSessionsClean() bool {
	if tx.effects == bind.LocalSettings {
		return !tx.impure || !tx.settings.pathChanged
	}
	return tx.committedByFastPath && !tx.usesSequence && tx.effects&^(bind.Writes|bind.Locks|bind.LocalSettings) == 0
}

// SendPlainChecks sends the checks by which the shard confirms that the transaction's writes were right to skip
// ringside's triggers, as simple writes of one table do (package plain). If a check fails, the server skips the COMMIT
// behind it, and the transaction must commit by the ordinary, slower path.
func (c commitSession) SendPlainChecks() {
	c.s.client.tx.plain.SendChecks(c.s.Backend, &c.s.plain, c.s.onHome())
}

// MayStop reports whether the commit has checks to send that could stop it: that tables written without ringside's
// triggers qualify for that, or that the ids which the sidecar has allocated are unique.
func (c commitSession) MayStop() bool {
	tx := c.s.client.tx
	return len(tx.ids.unprobed) > 0 || tx.plain.NeedsChecks(&c.s.plain, c.s.onHome())
}

// SendTriggersOn sends the statement that turns on again those of ringside's triggers that a simple write of one table
// (a fast-path write) has turned off. It sends nothing if none are off.
func (c commitSession) SendTriggersOn() {
	c.s.plain.End()
	c.s.plain.SendDue(c.s.Backend)
}

// NoteStopped learns from a check that has failed before COMMIT. If the check was whether writes of a table may skip
// ringside's triggers, later writes of that table do not skip them for a while. Call it before the commit goes on by
// the ordinary, slower path.
func (c commitSession) NoteStopped() { c.s.client.tx.plain.Stopped(c.s.Fault().At, c.s.m.now()) }
