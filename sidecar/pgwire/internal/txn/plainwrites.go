package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/sidecar/pgwire/internal/plain"
)

// This file gives package plain its facts.

// readEffects are those of a statement that leaves a transaction plain, although it is no plain write.
const readEffects = bind.Locks | bind.Traces | bind.LocalSettings | bind.ChangesSettings

// staysPlain reports whether the last located statement may be a plain write, or only reads tables.
func (r *Router) staysPlain(st *exec.Statement, p exec.Placement) bool {
	onlyReads := r.route.Effects&^bind.Locks == 0
	return r.isKnown(st) && p.Method == plan.NoMethod && (onlyReads || r.route.Plain != nil)
}

// isKnown reports whether the last located statement is a query that does no more than its text says.
func (r *Router) isKnown(st *exec.Statement) bool {
	route := &r.route
	return st.Is(plan.Query) && route.Effects == st.Plan.Effects && !route.HidesCalls && !route.CallsUsers
}

// notePlain follows the judging of a statement's code. It returns nil unless the statement is a plain write.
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
	tx.draws = tx.draws || route.Draws != nil
	if !tx.explicit {
		tx.likelyTokens = w.Tokens(route.WrittenValues)
	}
	return w
}

// mayWritePlainly has the conditions that do not depend on the shard's catalogs. An UPDATE that takes rows to another
// shard also inserts and deletes, but it then has several writers, and so commits the long way.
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

// checkOrSkip sends the ownership check of a statement. For a plain write it turns off the triggers whose work is done.
// w may be nil.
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
	if skip.Guard && tx.isOneWrite() && r.c.batch.mayFail() && s.plain.Vouch(s.Backend, w, tx.m.now()) {
		return
	}
	s.plain.Begin(s.Backend, w, skip)
	if reporter != "" {
		s.TakeKeys(reporter, keys)
	}
}

// isOneWrite reports whether the present statement, a plain write, is all of the transaction.
func (tx *Transaction) isOneWrite() bool {
	b := tx.c.batch
	isLast := !tx.explicit && !b.Block && (b.Synced || tx.c.front.EndsBatch())
	return isLast && tx.plain.HasOneWrite()
}

// endPlainWrite precedes each statement of the client but those of staysPlain and COMMIT, and the choice of its
// session.
func (tx *Transaction) endPlainWrite() {
	if tx.current != nil {
		tx.current.plain.End()
	}
	for _, s := range tx.others {
		s.plain.End()
	}
}

// leavesSessionsClean reports whether the transaction has used no sequence, setting or lock that outlasts it, and no
// code of a user. The schema tells that of reads whose names it has resolved, and the shard has confirmed it of writes.
func (tx *Transaction) leavesSessionsClean() bool {
	if tx.effects == bind.LocalSettings {
		return !tx.impure || !tx.settings.pathChanged
	}
	return tx.committedPlainly && !tx.draws && tx.effects&^(bind.Writes|bind.Locks|bind.LocalSettings) == 0
}

func (c commitSession) SendPlainChecks() {
	c.s.client.tx.plain.SendChecks(c.s.Backend, &c.s.plain, c.s.onHome())
}

func (c commitSession) MayStop() bool {
	tx := c.s.client.tx
	return len(tx.ids.unprobed) > 0 || tx.plain.NeedsChecks(&c.s.plain, c.s.onHome())
}

func (c commitSession) SendTriggersOn() {
	c.s.plain.End()
	c.s.plain.SendDue(c.s.Backend)
}

func (c commitSession) NoteStopped() { c.s.client.tx.plain.Stopped(c.s.Fault().At, c.s.m.now()) }
