package txn

import (
	"cmp"
	"encoding/binary"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/ddl"
	"ringside/sidecar/pgwire/internal/plain"
)

// firstApplyingStatement returns the index of the first of some row security policies that applies to the session's
// role. It returns no row if none applies.
var firstApplyingStatement = wire.Own(pgcatalog.FirstApplyingSQL)

// SendPreamble prepares session s for statement st, which the last call of Choose has sent where p says. It refuses a
// statement that cannot run correctly, records what the statement may do, and sends the statements that must precede
// it. The caller sends st itself next, unless there is an error.
//
// arguments are the encoded parameters of the statement's Bind. last is true if the statement is known to run to its
// end at once, as one of a Query does, or one whose only Execute is followed by Sync. Callers work that out only for a
// CALL, a DO or a statement on several shards.
func (r *Router) SendPreamble(s *Session, st *exec.Statement, p exec.Placement, arguments []byte, last bool) error {
	pre := preamble{router: r, tx: r.c.tx, session: s, statement: st, placement: p, arguments: arguments, last: last}
	// The batch gives up the settings first, so that they cannot pass to the next statement if this one is refused.
	pre.locals = r.c.batch.takeLocals()
	// refuse comes first because it completes the route, whose effects the other two parts act on.
	if err := pre.refuse(); err != nil {
		return err
	}
	// record precedes send because send can wait and fail. The cleanup after such an error goes by what is recorded.
	pre.record()
	return pre.send()
}

// preamble holds the state of one call of SendPreamble. It must stay on the stack, so that a statement allocates
// nothing for it: no closure or interface may keep a pointer to it.
type preamble struct {
	// router has the analysis of the statement: which rows it needs, and what it may do.
	router *Router
	// tx is the transaction that the statement belongs to.
	tx *Transaction
	// session is the session that is about to be sent the statement.
	session *Session
	// statement is the client's statement.
	statement *exec.Statement
	// placement says on which shard the statement runs, how that shard's ownership of its rows is checked, and which
	// row security policies must not apply to it. The analysis of the statement's functions and triggers may still
	// change the check and the policies.
	placement exec.Placement
	// arguments are the encoded parameters of the statement's Bind.
	arguments []byte
	// last is true if the statement is known to run to its end at once: it is part of a Query, or its only Execute is
	// followed by Sync. It is false unless the statement is a CALL, a DO or one on several shards.
	last bool
	// locals are the settings that the statement makes until its transaction ends, as SET LOCAL does. They are nil
	// unless their values are certain.
	locals []plan.Setting
	// audit describes the queries before and after the statement by which the shard finds out what its functions and
	// triggers have done, such as run DDL or use a table whose rows are on other shards. It is nil if none are needed.
	audit *ddl.Audit
	// fastWrite describes the statement if it is a fast-path write, which changes one table and reaches no code of a
	// user, and is nil otherwise. record sets it.
	fastWrite *plain.Write
}

// effects returns what the statement may do, such as write, lock or change settings. The result is final only after
// preamble.refuse has added what the statement's functions and triggers may do.
func (pre *preamble) effects() bind.Effects { return pre.router.route.Effects }

// spansShards reports whether the sidecar itself executes the statement (package exec), by sending statements to one or
// more shards and combining their results. If it is false, the statement goes to one session as it is.
func (pre *preamble) spansShards() bool { return pre.placement.Method != plan.NoMethod }

// refuse is the first part of SendPreamble. It works out all that the statement may do, and returns an error if the
// statement must not run. Some steps take a round trip to decide that, and some record what they learn on the way.
func (pre *preamble) refuse() error {
	// Validation comes first, so that a statement whose code is refused adds no effects to the transaction.
	if err := pre.validateCode(); err != nil {
		return err
	}
	// The route must be complete before admitEffects copies its effects and its settings to the transaction.
	if err := pre.completeRoute(); err != nil {
		return err
	}
	return pre.admitEffects()
}

// validateCode returns an error if the functions and triggers that the statement may run cannot work on its shards. It
// adds what that code may do to the route, may change the ownership check, and sets pre.audit if the shard must report
// what the code has done.
func (pre *preamble) validateCode() (err error) {
	r, tx := pre.router, pre.tx
	// The transaction's own DDL may have changed that code or the policies, so the route gets those changes first.
	pre.placement, err = tx.ddl.Follow(tx.ddlEnv(), pre.statement, pre.placement, &r.route)
	if err != nil {
		return err
	}
	pre.placement, pre.audit, err = r.validateUserCode(pre.session, pre.statement, pre.placement, pre.arguments)
	return err
}

// completeRoute adds to the router's analysis of the statement what its functions, procedures and triggers may do:
// commit, change settings, and whatever they do on a shard that defines them differently from the home shard. It fails
// only if the query that asks the server whether they commit fails.
func (pre *preamble) completeRoute() error {
	r, s, st := pre.router, pre.session, pre.statement
	// Code may commit only in a transaction without effects, so this step must precede admitEffects.
	if mayCommit := st.Plan.Procedural && pre.last; mayCommit {
		if err := r.allowCommits(s, st); err != nil {
			return err
		}
	}
	// A shard's own version of a function may change further settings, so the settings are collected last.
	r.applyVariants(s, st, pre.placement)
	r.noteSessionChanges(s, st)
	return nil
}

// admitEffects records in the transaction and the client which sequences the statement may advance, what else it may
// do, and which settings it changes. It fails if that use of sequences cannot be supported, or if the client would have
// too many settings. The effects and the settings are recorded even if the use of sequences is refused.
func (pre *preamble) admitEffects() error {
	// The sequences come first: their step must see the search path as it was before the statement could change it.
	mayBeInterrupted := !pre.last
	sequencesErr := pre.router.followSequences(pre.session, pre.statement, pre.placement, mayBeInterrupted)
	effectsErr := pre.router.noteEffects()
	return cmp.Or(sequencesErr, effectsErr)
}

// record stores in the transaction, the batch and the client what the statement may do, such as write, lock, change
// settings or leave state in its session. It sends nothing, does not wait and cannot fail. The order of its calls does
// not matter. It is the second of the three parts of SendPreamble.
func (pre *preamble) record() {
	pre.fastWrite = pre.router.notePlain(pre.session, pre.statement)
	pre.tx.lastPlan = pre.statement.Plan
	pre.recordLock()
	pre.recordPinning()
	pre.recordSettings()
	pre.recordCode()
	pre.recordSessionState()
}

// recordLock notes whether the statement takes a lock which it needs on every shard with rows. If it does, the
// transaction fails once a further shard gets rows, since that shard lacks the lock.
func (pre *preamble) recordLock() {
	locksParent := pre.router.route.ParentLock.Table != ""
	locksOutWriters := pre.placement.Method == plan.Lock && pre.statement.Plan.BlocksWriters
	if locksParent || locksOutWriters {
		claims := &pre.session.claims
		claims.AddLock(cmp.Or(pre.tx.confirmed, claims.Since))
	}
}

// recordPinning makes the transaction keep its sessions until it ends, if the statement does what a restart on another
// shard would lose, such as a write, a lock, or a read of a table in a transaction block, or if it spans shards.
func (pre *preamble) recordPinning() {
	tx := pre.tx
	keepsViewOfShard := (tx.explicit || tx.snapshot.takenUnder != nil) && pre.placement.Shard != ""
	if pre.spansShards() || pre.effects().Has(pinning) || keepsViewOfShard {
		tx.pinned = true
	}
}

// recordSettings notes how the transaction's other sessions get the settings that the statement may change: they replay
// the statement, or are given values read from this session. It also bars the transaction from the result cache
// (tx.impure), unless the statement only reads tables or sets local settings to known values.
func (pre *preamble) recordSettings() {
	tx, route := pre.tx, &pre.router.route
	valuesKnown := pre.locals != nil
	replayable := route.Target == plan.Anywhere && route.Effects.Has(bind.ChangesSettings|bind.LocalSettings)
	switch {
	case replayable:
		tx.recordLocals(pre.statement, pre.arguments, pre.locals)
	case route.Effects.Has(maySet | bind.LocalSettings):
		// The other sessions cannot replay the statement, so its settings will have to be read from this session.
		valuesKnown = false
		tx.settings.noteUnrecorded(route.Settings)
	}
	if !tx.c.batch.OnlyReadsTables && !valuesKnown {
		tx.impure = true
	}
}

// recordCode notes in the transaction whether the statement may run a user's function that could leave settings or
// state in the session. If the statement may run unknown code and is no DDL, it also requests the sidecar's copy of the
// system catalogs, which tells which functions leave nothing.
func (pre *preamble) recordCode() {
	r, tx := pre.router, pre.tx
	runsUnseenCode := pre.effects().Has(bind.Opaque) || r.route.HidesCalls
	if runsUnseenCode && !pre.effects().Has(bind.Alters) {
		tx.m.Schemas.Want() // The system catalogs tell which functions are harmless.
	}
	// A function that the schema takes for harmless may just have been replaced, and a hidden one may do anything.
	tx.mayLeaveTraces = tx.mayLeaveTraces || r.mayCallUnseen(pre.statement)
}

// recordSessionState notes what the statement may leave in its session: a session lock, a cursor, or a statement that
// PREPARE has made. If it may leave state that a rollback does not undo, the batch can no longer be retried.
func (pre *preamble) recordSessionState() {
	c, effects := pre.tx.c, pre.effects()
	if effects.Has(bind.SessionState) {
		c.batch.ForbidRetry() // A rollback does not release a session lock, so the batch must not be retried.
	}
	if effects.Has(bind.DeclaresCursor) {
		c.noteCursor(pre.statement.Plan.Name, pre.session.Shard())
	}
	if effects.Has(bind.Prepares) {
		c.hasPreparedInSQL = true
		c.preparedOnAll = c.preparedOnAll || pre.placement.Check == exec.CheckAll
	}
}

// send sends what must precede the client's statement, such as BEGIN and the check that the shard owns its rows. The
// server runs these in the order of sending, so that order matters. It fails if a row security policy or a migration
// rules the statement out. It is the last of the three parts of SendPreamble.
func (pre *preamble) send() error {
	tx, s := pre.tx, pre.session
	// The wait for prepared branches precedes BEGIN. Above READ COMMITTED it needs a transaction of its own, since the
	// statement's snapshot must be taken after the wait.
	tx.awaitPreparedFor(s, pre.statement, pre.placement, &pre.router.route)
	// BEGIN precedes the next two steps, since what they send lasts only as long as a transaction.
	if pre.needsBlock() {
		tx.wrap()
	}
	pre.assignToSession()
	pre.sendSafeguards()
	// refuseLate may wait for the server. It precedes the ownership check, which covers only a short time and turns
	// triggers off for a fast-path write.
	if err := pre.refuseLate(); err != nil {
		return err
	}
	pre.sendOwnershipCheck()
	// The audit begins last, so that it observes the client's statement and not the checks above.
	tx.audits.Begin(s.Backend, pre.statement, pre.arguments, pre.audit)
	tx.m.deps.Counts.Queries++
	return nil
}

// needsBlock reports whether the statement must run in a transaction block, so that the sidecar decides when it
// commits.
func (pre *preamble) needsBlock() bool {
	effects := pre.effects()
	inMultiStatementQuery := pre.tx.c.batch.MultiStatement
	// The operator of a read that is a whole transaction opens a block itself, and only if it needs one.
	isLoneRead := pre.last && pre.placement.Method == plan.Scatter && pre.tx.effects == 0
	operatorNeedsBlock := pre.spansShards() && !isLoneRead
	writeNeedsBlock := effects.Has(bind.Writes|bind.Alters|bind.Unlocks) && !effects.Has(bind.NoTransaction)
	return inMultiStatementQuery || operatorNeedsBlock || writeNeedsBlock || pre.audit != nil
}

// assignToSession records in the session that it runs the statement, and what the statement may do. It does nothing if
// the sidecar itself executes the statement (package exec), and so chooses the sessions later. Before a write whose
// unique values must be checked across shards, it may also send a SAVEPOINT.
func (pre *preamble) assignToSession() {
	if pre.spansShards() {
		return
	}
	pre.session.ran = true
	if changesOnlyItsKeys(&pre.router.route, pre.placement) {
		pre.session.affectClaimed(pre.effects())
	} else {
		pre.session.Affect(pre.effects())
	}
}

// sendSafeguards sends what two kinds of statements need first. Before DDL it fires ringside's deferred triggers, since
// pending ones would fail it. Before a release of advisory locks it secures the lock by which the session counts
// against the limit of connections.
func (pre *preamble) sendSafeguards() {
	s, effects := pre.session, pre.effects()
	// PostgreSQL refuses to alter a table with pending trigger events, so the deferred ownership guard runs first.
	if effects.Has(bind.Alters) && pre.tx.open() {
		s.Post(guardNowStatement, wire.NoArguments)
	}
	// The statement may release the session lock on the connection slot, so the transaction takes that lock too.
	if effects.Has(bind.Unlocks) {
		s.Post(holdSlotStatement, wire.BinaryArguments(s.slot()))
	}
}

// refuseLate returns an error if a row security policy would miss the rows of other shards, or if a migration has
// outdated the statement's routing. Call it after BEGIN has been sent, since its query about the policies takes a
// snapshot, and after all other waits, during which a migration may begin.
func (pre *preamble) refuseLate() error {
	// Only the server knows the session's role, so this takes a query. A query takes a snapshot, and so must follow the
	// wait for prepared branches and BEGIN.
	if err := pre.session.refusePolicies(pre.placement.Policies); err != nil {
		return err
	}
	// A migration's fence can arrive during any wait, be it for the session or for that query. So this test comes last.
	if pre.tx.routed.Outdated() {
		return ddl.FencedOn(pre.session.Shard())
	}
	return nil
}

// sendOwnershipCheck has the shard confirm that it owns the statement's rows, and turns ringside's triggers off or on
// as the fast path for writes requires (Router.checkOrSkip). It does nothing for a LOCK that blocks writers above READ
// COMMITTED, where the check would take the snapshot too early. Later statements have checks of their own.
func (pre *preamble) sendOwnershipCheck() {
	if !pre.tx.locksBeforeSnapshot(pre.statement.Plan) {
		pre.router.checkOrSkip(pre.session, pre.fastWrite, pre.placement)
	}
}

// BeforeExecute records that the portal of st is about to run, perhaps after other statements have run since its Bind.
// That keeps currval and lastval right, and keeps the tables that those statements have used from being attributed to
// the functions of st. Call it before each Execute of a client's portal. st is nil for a cursor.
func (s *Session) BeforeExecute(st *exec.Statement) {
	s.client.sequences.Resume(&s.sequences, st, s.onHome())
	s.client.tx.audits.BeforeExecute(s.Backend, st)
}

// SendPostamble sends what must follow st in its session. If st may have released advisory locks, it retakes the one by
// which the session counts against the limit of connections. Where needed, it also asks the shard what the server-side
// code of st has done. It may then wait for the server, refuse st, or repeat that code's DDL on the other shards.
func (s *Session) SendPostamble(st *exec.Statement) error {
	if st.Plan.Effects.Has(bind.Unlocks) {
		s.Post(retakeSlotStatement, wire.BinaryArguments(s.slot(), s.mark()))
	}
	return s.client.tx.endAudit(s, st)
}

// noteEffects adds to the transaction what the statement routed last may do: its writes and locks, calls, triggers and
// settings. It fails if the client would have too many settings.
func (r *Router) noteEffects() error {
	tx := r.c.tx
	tx.effects |= r.route.Effects
	tx.calls.note(&r.route, tx.namesAreUnsure())
	tx.runsTriggers = tx.runsTriggers || r.route.RunsTriggers
	if len(r.route.Settings) > 0 {
		r.c.watchdog.note(r.route.Settings)
	}
	return tx.settings.note(r.route.Settings, r.route.Effects.Has(bind.ChangesSettings), r.c.settings)
}

// refusePolicies returns error 0A000 if one of the row security policies applies to the role that the session has at
// this point. It takes a round trip unless policies is empty.
func (s *Session) refusePolicies(policies []bind.Policy) error {
	if len(policies) == 0 {
		return nil
	}
	s.TakeRows()
	s.Run(firstApplyingStatement, wire.BinaryArguments(bind.EncodePolicies(policies)), backend.Collect)
	err := s.Await()
	if row := s.TakeLastRow(); err == nil && row != nil {
		return sqlerr.Refuse(sqlerr.NotSupported, bind.PolicyCure, "the statement needs several shards: %s",
			policies[binary.BigEndian.Uint32(row[0])])
	}
	return err
}
