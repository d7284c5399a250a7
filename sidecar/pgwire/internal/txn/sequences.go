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

// This file gives package sequences its statements and sessions.

// WithLastValues returns a statement whose calls of currval and lastval give what one server would. b is its Bind, or
// nil for a Query. Any other statement is returned as it is.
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
	if named != home || tx.Usable() != nil { // the client means that shard's own sequences
		return st, nil
	}
	if b != nil {
		params = &b.Params
	}
	p, err := r.Locate(st, params)
	if err != nil && sqlerr.StateOf(err) != sqlerr.NotSupported {
		return nil, err
	}
	draws := r.draws(st)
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
	othersFollow := c.batch.Block || (!c.batch.Synced && !c.front.EndsBatch())
	if (atHome && !draws.None()) || othersFollow {
		c.batch.Unmark() // a repetition would read what the first attempt has drawn afterwards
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
		filled.SQL, filled.Plan, filled.Scanned = planned.SQL, planned.Plan, planned.Scanned.Clone()
	}
	filled.Types = st.ParameterTypes()
	return filled, nil
}

// draws returns what the last located statement may draw, or nil.
func (r *Router) draws(st *exec.Statement) *bind.Draws {
	return sequences.DrawsOf(st, r.route.Draws, r.c.m.Schemas.Current(r.c.m.topology()), &r.c.dialect.Dialect)
}

// followSequences precedes each statement. portal is as in sequences.Statement.
func (r *Router) followSequences(s *Session, st *exec.Statement, p exec.Placement, portal bool) error {
	tx := r.c.tx
	if !s.sequences.Checked() && st.Plan.MayCallNextval(tx.schema) {
		if err := tx.drawer().Check(s); err != nil {
			return err
		}
	}
	return r.c.sequences.Follow(&s.sequences, sequences.Statement{
		Statement: st, Method: p.Method, Draws: r.draws(st), OnHome: s.onHome(),
		Unbound: tx.ddl.Ran() || tx.ddl.Possible() || tx.settings.pathStale,
		Portal:  portal, Written: r.route.Written, Schema: tx.schema,
	})
}

func (s *Session) onHome() bool { return s.Shard() == s.m.topology().Home() }

// drawsInSession reports whether the transaction may have changed a sequence. Blocks are then out of date, and another
// session would wait for the transaction's lock.
func (tx *Transaction) drawsInSession() bool {
	return tx.c.sequences.SetsSequence() || tx.effects.Has(bind.Alters)
}

// endDraws follows the end of the transaction, before the client learns of it.
func (tx *Transaction) endDraws() {
	if tx.drawsInSession() {
		tx.m.deps.IDs.Drop()
		tx.m.uniques().DropIDs()
	}
	tx.c.sequences.EndTransaction()
}

// requireApart returns 0A000 unless code may draw from each shard's own copy of the sequences that it needs.
func (tx *Transaction) requireApart(needs []bind.Code) error {
	var read sequences.ReadCatalogs
	if tx.m.deps.ReadCatalogs != nil {
		read = tx.ddlEnv().ReadCommitted
	}
	return tx.m.apart.Require(needs, tx.m.topology(), tx.m.now(), read)
}

// drawAside is sequences.Client.DrawAside, once the client's earlier statements have used the sequence. In a pipeline
// they may not have run yet, and would then get the higher values.
func (tx *Transaction) drawAside(r ids.Request) ([]int64, error) {
	home := cmp.Or(tx.Other(tx.m.topology().Home()), tx.current)
	if home != nil && tx.c.sequences.MayBeDrawing(&home.sequences, r.Sequence) {
		if err := home.Await(); err != nil {
			return nil, err
		}
	}
	return tx.c.sequences.DrawAside(r)
}

// drawer implements exec.Sequences.
type drawer struct{ tx *Transaction }

func (tx *Transaction) drawer() drawer { return drawer{tx} }

// Next leaves to the client's session what the sidecar's own cannot draw, as while the sequence is locked or used up.
// That waits or fails as it would on a single server.
func (d drawer) Next(r ids.Request) (values []int64, err error) {
	if !d.tx.drawsInSession() {
		if values, err = d.tx.drawAside(r); err != nil || len(values) == r.Count {
			return values, err
		}
	}
	return d.drawInSession(r, values)
}

func (d drawer) NextInSession(r ids.Request) ([]int64, error) { return d.drawInSession(r, nil) }

func (d drawer) drawInSession(r ids.Request, values []int64) ([]int64, error) {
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
	return d.tx.c.sequences.DrawIn(&home.sequences, r, values)
}

func (d drawer) Check(session exec.Session) error {
	s := session.(*Session)
	if len(d.tx.m.topology().Shards) == 1 || !s.onHome() {
		return nil
	}
	return d.tx.c.sequences.Check(&s.sequences)
}

// Close ends the session. One that is idle first tells its last client's values.
func (s *Session) Close() {
	if s.client != nil || s.relay != nil || !s.collectValues(s.Backend.Close) {
		s.Backend.Close()
	}
}

// collectValues is sequences.Session.Collect. The values stay in the session, so even their client needs a reset.
func (s *Session) collectValues(done func()) bool {
	collects := s.sequences.Collect(done)
	s.foreign = s.foreign || collects
	return collects
}

// pooledSession implements sequences.Pooled.
type pooledSession struct{ s *Session }

func (p pooledSession) MarkDirty() { p.s.dirty = true }

// CollectIfIdle does nothing if the pool refuses. That is about to give the session to another client or to close it,
// and either reads the values too.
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
