package txn

import (
	"cmp"

	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/sequences"
)

// This file connects statements and sessions to package sequences, which allocates ids and keeps currval and lastval
// right.

// WithLastValues rewrites a statement so that its calls of currval and lastval give what a single server would. b is
// the statement's Bind, or nil for a Query. A statement that needs no change is returned as it is. For one with such
// calls, it may make the home shard's session the current one, wait for the values, and rule out a retry of the batch.
func (r *Router) WithLastValues(st *exec.Statement, b *wire.Binding) (*exec.Statement, error) {
	c := r.c
	text := st.Scanned.Text
	params := &NoParams
	if !st.Plan.ReadsLastValues() || !plan.RunsAtOnce(text, c.dialect.Backslashes) {
		return st, nil
	}
	tx := c.Transaction()
	home := c.m.topology().Home()
	named := cmp.Or(string(st.Scanned.Hint.Shard), tx.standingOverride().Shard, home)
	if named != home || tx.Usable() != nil { // A client that names a shard means that shard's own sequences.
		return st, nil
	}
	if b != nil {
		params = &b.Params
	}
	p, err := r.Locate(st, params)
	if err != nil && sqlerr.StateOf(err) != sqlerr.NotSupported {
		return nil, err
	}
	draws := r.sequencesUsedBy(st)
	atHome := err == nil && p.Shard == home && (p.Method == plan.NoMethod || p.Method == plan.Reference)
	if err := tx.shareSnapshot(st.Plan, p); err != nil {
		return nil, err
	}
	s, err := tx.Attach(home)
	if err == nil {
		err = c.sequences.Gather(&s.sequences)
	}
	if err != nil {
		return nil, err
	}
	othersFollow := c.batch.MultiStatement || (!c.batch.Synced && !c.front.EndsBatch())
	if (atHome && !draws.None()) || othersFollow {
		c.batch.ForbidRetry() // A retry would read the values that the first attempt has allocated after this point.
	}
	if atHome && c.sequences.AllInSession() {
		return st, nil
	}
	c.batch.Rewritten = true
	filled := &exec.Statement{Plan: st.Plan, Scanned: st.Scanned.Clone()}
	if atHome {
		filled.SQL = c.sequences.ReplaceCalls(text, c.dialect.Backslashes)
	} else {
		sql, err := c.sequences.EvaluateCalls(&s.sequences, text, c.dialect.Backslashes, draws)
		if err != nil {
			return nil, err
		}
		var planned exec.Statement
		if _, err := r.Analyze(sql, &planned); err != nil {
			return nil, err
		}
		filled.SQL = planned.SQL
		filled.Plan = planned.Plan
		filled.Scanned = planned.Scanned.Clone()
	}
	filled.Types = st.ParameterTypes()
	return filled, nil
}

// sequencesUsedBy returns the sequences that st, the statement routed last, may advance. It returns nil if there are
// none.
func (r *Router) sequencesUsedBy(st *exec.Statement) *bind.Draws {
	return sequences.DrawsOf(st, r.route.Draws, r.c.m.Schemas.Current(r.c.m.topology()), &r.c.dialect.Dialect)
}

// followSequences records which sequences st may advance in s, so that currval and lastval stay right. Call it before
// sending st. It fails if the statement's use of sequences cannot be supported, or if the home shard's sequences are
// not safe to use, which it may wait to learn. portal is true unless st is known to run without other statements
// interrupting it.
func (r *Router) followSequences(s *Session, st *exec.Statement, p exec.Placement, portal bool) error {
	tx := r.c.tx
	if !s.sequences.Checked() && st.Plan.MayCallNextval(tx.schema) {
		if err := tx.idAllocator().Check(s); err != nil {
			return err
		}
	}
	return r.c.sequences.Follow(&s.sequences, sequences.Statement{
		Statement: st, Method: p.Method, Draws: r.sequencesUsedBy(st), OnHome: s.onHome(),
		Unbound: tx.ddl.Ran() || tx.ddl.MayReroute() || tx.settings.pathStale,
		Portal:  portal, Written: r.route.Written, Schema: tx.schema,
	})
}

// onHome reports whether the session is on the home shard.
func (s *Session) onHome() bool { return s.Shard() == s.m.topology().Home() }

// allocatesInSession reports whether ids must be allocated in the client's own session, because the transaction may
// have set or altered a sequence. The sidecar's blocks of ids are then out of date, and another session would wait for
// the transaction's lock.
func (tx *Transaction) allocatesInSession() bool {
	return tx.c.sequences.SetsSequence() || tx.effects.Has(bind.Alters)
}

// endSequenceUse clears the record of how the transaction has used sequences. If the transaction may have set or
// altered one, the sidecar also discards the ids that it has reserved in advance, and what it knows of the highest ids
// in use. Call it after the transaction has ended, before the client is told.
func (tx *Transaction) endSequenceUse() {
	if tx.allocatesInSession() {
		tx.m.deps.IDs.Drop()
		tx.m.uniques().DropIDs()
	}
	tx.c.sequences.EndTransaction()
}

// requireApart returns error 0A000 if a function or trigger in needs takes values from a sequence that could give the
// same value on two shards. Each shard has its own copy of a sequence, so an administrator must have given the copies
// disjoint values.
func (tx *Transaction) requireApart(needs []bind.Code) error {
	var read sequences.ReadCatalogs
	if tx.m.deps.ReadCatalogs != nil {
		read = tx.ddlEnv().ReadCommitted
	}
	return tx.m.apart.Require(needs, tx.m.topology(), tx.m.now(), read)
}

// allocateAside allocates the requested ids outside the client's session, and may return fewer than were requested. It
// first waits for the client's earlier statements that may use the sequence. In a pipeline they may not have run yet,
// and would then get the higher values.
func (tx *Transaction) allocateAside(r ids.Request) ([]int64, error) {
	home := cmp.Or(tx.Other(tx.m.topology().Home()), tx.current)
	if home != nil && tx.c.sequences.MayBeAllocating(&home.sequences, r.Sequence) {
		if err := home.Await(); err != nil {
			return nil, err
		}
	}
	return tx.c.sequences.AllocateOutside(r)
}

// idAllocator allocates ids for the new rows of a transaction. It implements exec.Sequences.
type idAllocator struct {
	// tx is the transaction whose rows get the ids.
	tx *Transaction
}

// idAllocator returns the allocator of ids for the transaction's new rows.
func (tx *Transaction) idAllocator() idAllocator { return idAllocator{tx} }

// Next allocates the requested ids, from the blocks of ids that the sidecar has reserved if it can. The client's own
// session allocates the rest, as while the sequence is locked or used up. That waits or fails as it would on a single
// server.
func (d idAllocator) Next(r ids.Request) (values []int64, err error) {
	if !d.tx.allocatesInSession() {
		if values, err = d.tx.allocateAside(r); err != nil || len(values) == r.Count {
			return values, err
		}
	}
	return d.allocateInSession(r, values)
}

// NextInSession allocates the requested ids in the client's own session on the home shard.
func (d idAllocator) NextInSession(r ids.Request) ([]int64, error) {
	return d.allocateInSession(r, nil)
}

// allocateInSession appends new ids to values, the ids allocated so far, until there are as many as r requests. It
// takes them from the sequence in the client's own session on the home shard, which joins the transaction.
func (d idAllocator) allocateInSession(r ids.Request, values []int64) ([]int64, error) {
	d.tx.ids.inSession = true
	home, err := d.tx.include(d.tx.m.topology().Home())
	switch {
	case err != nil:
		return nil, err
	case home.Copying():
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Give the column values, or let ringside's role use its sequence.",
			"ids cannot be drawn in the client's session during COPY")
	}
	if err := d.Check(home); err != nil {
		return nil, err
	}
	home.effects |= bind.Traces
	return d.tx.c.sequences.AllocateIn(&home.sequences, r, values)
}

// Check returns an error unless the home shard's sequences are safe to use. They must first be raised if the server may
// have lost values, as in a failover. Until its first success for a session, it may wait up to query_wait. Call it
// before a statement that may call nextval in the session. It does nothing unless the session is on the home shard of a
// cluster with several shards.
func (d idAllocator) Check(session exec.Session) error {
	s := session.(*Session)
	if len(d.tx.m.topology().Shards) == 1 || !s.onHome() {
		return nil
	}
	return d.tx.c.sequences.Check(&s.sequences)
}

// Close closes the session's connection, and cancels any running statement. It does not wait. If the session has no
// client, and has values of currval and lastval that its last client may need, it closes only once those are read.
func (s *Session) Close() {
	if s.client != nil || s.relay != nil || !s.collectValues(s.Backend.Close) {
		s.Backend.Close()
	}
}

// collectValues starts to read the values of currval and lastval from a session without a client, and calls done
// afterwards. It reports false, and does not call done, if there is nothing to read or the session is not idle. The
// values stay in the session, so it marks the session for a reset, even before their own client uses it again.
func (s *Session) collectValues(done func()) bool {
	collects := s.sequences.Collect(done)
	s.needsFullReset = s.needsFullReset || collects
	return collects
}

// pooledSession is a session as package sequences sees it. It implements sequences.Pooled.
type pooledSession struct {
	// s is the connection to a shard whose values for currval and lastval are tracked.
	s *Session
}

// MarkDirty notes that the session may hold its client's values for currval and lastval, so that it is reset before
// another client uses it.
func (p pooledSession) MarkDirty() { p.s.dirty = true }

// CollectIfIdle starts to read the values of currval and lastval from the session, unless a client holds it. It does
// nothing if the pool refuses to lend the session. The pool is then about to give the session to another client or to
// close it, and either reads the values too.
func (p pooledSession) CollectIfIdle() {
	wanted := p.s
	pools := p.s.m.Pools
	if wanted.client != nil {
		return
	}
	if wanted.relay != nil {
		if wanted.sequences.ReadValues() {
			wanted.Sync()
		}
		return
	}
	s, ok := pools.TryAcquire(wanted.Shard(), wanted.User, wanted, nil)
	release := func() {
		if s.Lost() == nil {
			pools.Release(s)
		}
	}
	if ok && (s != wanted || !s.collectValues(release)) {
		release()
	}
}
