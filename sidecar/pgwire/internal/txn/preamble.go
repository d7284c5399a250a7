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
)

var firstApplyingStatement = wire.Own(pgcatalog.FirstApplyingSQL)

// SendPreamble sends what must come before the statement of the last Choose in its session, and notes what the
// statement may do. arguments are those of its Bind. last says that it is fetched at once, and ends its batch.
func (r *Router) SendPreamble(s *Session, st *exec.Statement, p exec.Placement, arguments []byte, last bool) error {
	c, tx := r.c, r.c.tx
	locals := c.batch.takeLocals()
	p, err := tx.ddl.Follow(tx.ddlEnv(), st, p, &r.route)
	var audit *ddl.Audit
	if err == nil {
		p, audit, err = r.judgeCode(s, st, p, arguments)
	}
	if err != nil {
		return err
	}
	if st.Plan.Procedural && last {
		if err := r.allowCommits(s, st); err != nil {
			return err
		}
	}
	r.heedVariants(s, st, p)
	r.noteCodeSettings(s, st)
	if err := cmp.Or(r.followSequences(s, st, p, !last), r.noteEffects()); err != nil {
		return err
	}
	tx.awaitPreparedFor(s, st, p, &r.route)
	plainWrite := r.notePlain(s, st)
	if r.route.ParentLock.Table != "" || (p.Method == plan.Lock && st.Plan.BlocksWriters) {
		s.claims.AddLock(cmp.Or(tx.confirmed, s.claims.Since))
	}
	effects := r.route.Effects
	mayWrite := effects.Has(bind.Writes | bind.Alters | bind.Unlocks)
	spreads := p.Method != plan.NoMethod
	// The operator of a read that is a whole transaction opens a block only if it needs one.
	alone := last && p.Method == plan.Scatter && tx.effects == 0
	if c.batch.Block || spreads && !alone || mayWrite && !effects.Has(bind.NoTransaction) || audit != nil {
		tx.wrap()
	}
	if spreads || effects.Has(pinning) || (tx.explicit || tx.snapshot.under != nil) && p.Shard != "" {
		tx.pinned = true
	}
	if r.route.Target == plan.Anywhere && effects.Has(bind.ChangesSettings|bind.LocalSettings) {
		tx.recordLocals(st, arguments, locals)
	} else if effects.Has(maySet | bind.LocalSettings) {
		locals = nil
		tx.settings.noteUnrecorded(r.route.Settings)
	}
	if tx.last = st.Plan; !spreads {
		s.ran = true
		s.Affect(effects)
	}
	if (effects.Has(bind.Opaque) || r.route.HidesCalls) && !effects.Has(bind.Alters) {
		c.m.Schemas.Want()
	}
	// A function that the schema takes for harmless may just have been replaced, and a hidden one may do anything.
	tx.mayLeaveTraces = tx.mayLeaveTraces || r.mayCallUnseen(st)
	tx.impure = tx.impure || (!c.batch.Pure && locals == nil)
	if effects.Has(bind.SessionState) {
		c.batch.Unmark() // a rollback does not release a session lock
	}
	if effects.Has(bind.DeclaresCursor) {
		c.noteCursor(st.Plan.Name, s.Shard())
	}
	if effects.Has(bind.Prepares) {
		c.hasPreparedInSQL = true
		c.preparedOnAll = c.preparedOnAll || p.Check == exec.CheckAll
	}
	if effects.Has(bind.Alters) && tx.open() {
		s.Post(guardNowStatement, wire.NoArguments)
	}
	if effects.Has(bind.Unlocks) {
		s.Post(holdSlotStatement, wire.BinaryArguments(s.slot()))
	}
	if err := s.refusePolicies(p.Policies); err != nil {
		return err
	}
	if tx.routed.Outdated() { // while the statement waited for its session
		return ddl.FencedOn(s.Shard())
	}
	if !tx.locksBeforeSnapshot(st.Plan) { // the statements that use the table have checks of their own
		r.checkOrSkip(s, plainWrite, p)
	}
	tx.audits.Begin(s.Backend, st, arguments, audit)
	c.m.deps.Counts.Queries++
	return nil
}

// BeforeExecute precedes each Execute of a client's portal, since other statements may have run after its Bind.
func (s *Session) BeforeExecute(st *exec.Statement) {
	s.client.sequences.Resume(&s.sequences, st, s.onHome())
	s.client.tx.audits.BeforeExecute(s.Backend, st)
}

// SendPostamble sends what must follow a statement in its session.
func (s *Session) SendPostamble(st *exec.Statement) error {
	if st.Plan.Effects.Has(bind.Unlocks) {
		s.Post(retakeSlotStatement, wire.BinaryArguments(s.slot(), s.mark()))
	}
	return s.client.tx.endAudit(s, st)
}

// noteEffects adds what the last located statement may do to its transaction.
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

// refusePolicies returns 0A000 if one of the policies applies to the role that the session has at this point.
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
