package pgwire

import (
	"bytes"
	"maps"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/txn"
)

// start is the way of a query, up to the point at which a server has been sent it. b is its Bind, or nil if it is a
// statement of a Query. The portal says where it runs: in a session, or as an execution on several shards.
//
// The answer is relayed as it arrives. txn.Transaction.Conclude waits for it at the end of the batch, and commits.
func (w *worker) start(st *exec.Statement, b *wire.Binding) (portal, error) {
	return w.startWith(st, b, backend.Relay)
}

// startWith is start that says what becomes of the server's BindComplete.
func (w *worker) startWith(st *exec.Statement, b *wire.Binding, use backend.Use) (portal, error) {
	router := w.Router()
	st, err := router.WithLastValues(st, b)
	if err == nil {
		st, err = router.WithProcessIDs(st, b)
	}
	if err == nil {
		st, err = router.WithIDs(st, b)
	}
	if err != nil {
		return portal{}, err
	}
	params := &txn.NoParams
	arguments := wire.NoArguments
	if b != nil {
		params = &b.Params
		arguments = b.Arguments
	}
	s, p, err := router.Choose(st, params)
	if err == nil {
		st, err = router.WithHomeRows(s, st, p)
	}
	if err == nil {
		st, err = s.AsPrepared(st)
	}
	if err != nil {
		return portal{}, err
	}
	w.record.placed(st, p.Keys)
	router.NoteInserted(p)
	p.Guess.Alone = p.Guess.Alone && w.in.runsOnce(b) // or a later message may need the portal in that session
	started := portal{statement: st, shard: s.Shard()}
	spreads := p.Method != plan.NoMethod
	last := spreads && w.in.endsWith(b)
	if st.Plan.Procedural { // a row limit does not interrupt it
		last = w.in.runsOnce(b)
	}
	if err := router.SendPreamble(s, st, p, arguments, last); err != nil {
		return portal{}, err
	}
	started.watch, started.alone = router.Watch(st, p)
	switch {
	case b == nil && spreads:
		started.execution, err = w.validate(s, st, p)
	case b == nil && started.watch != nil: // runWatched sends it
	case b == nil:
		if err := w.beforeQuery(s, st); err != nil {
			return portal{}, err
		}
		backend.Query(s.Backend, st.SQL, backend.Relay)
	default:
		name, err := s.NameOfClients(&st.Statement)
		if err == nil {
			err = s.BeforeStatement()
		}
		if err != nil {
			return portal{}, err
		}
		s.Bind(b.Portal, name, arguments, use)
		started.plain = !slices.Contains(b.ResultFormats, wire.BinaryFormat) ||
			!st.Plan.Effects.Has(bind.UsesCursor|bind.Executes) && s.IsPlain(&st.Statement)
		if spreads {
			started.execution = w.c.Current().Execution(s, st, name, arguments, p)
		} else if started.watch != nil {
			started.arguments = bytes.Clone(arguments)
		}
	}
	return started, err
}

// beforeQuery follows all that the sidecar sends ahead of a statement of a Query. From version 18 on, a server takes
// such a pipeline for a transaction block, and would accept a cursor that it must refuse outside of one.
func (w *worker) beforeQuery(s *txn.Session, st *exec.Statement) error {
	effects := st.Plan.Effects
	needsBlock := effects.Has(bind.DeclaresCursor) && !effects.Has(bind.SessionState)
	if needsBlock && !w.Block && !w.c.InBlock() {
		return s.Settle()
	}
	return s.BeforeStatement()
}

// validate has the home shard bind a statement of a Query that runs on several shards.
func (w *worker) validate(home *txn.Session, st *exec.Statement, p exec.Placement) (*exec.Execution, error) {
	if st.Plan.Parameters > 0 {
		return nil, sqlerr.Refuse(sqlerr.UndefinedParameter, "", "there is no parameter $%d", st.Plan.Parameters)
	}
	own := &exec.Statement{Statement: wire.Statement{SQL: bytes.Clone(st.SQL)}, Scanned: st.Scanned.Clone(), Plan: st.Plan}
	if err := home.Parse(&own.Statement, backend.Discard); err != nil {
		return nil, err
	}
	home.Validate()
	return w.c.Current().Execution(home, own, "", nil, p), nil
}

// afterStatement runs a COPY FROM STDIN that a statement may have begun in its session, and sends what must follow.
func (w *worker) afterStatement(s *txn.Session, p portal) error {
	st := p.statement
	if st.Plan.Effects.Has(bind.CopyIn) {
		if err := w.copyIn(s); err != nil {
			return err
		}
	}
	if err := s.SendPostamble(st); err != nil {
		return err
	}
	if p.alone {
		s.ConfirmAlone()
	}
	w.results.confirm(s)
	return nil
}

// runOnShards serves one Execute of a statement that runs on several shards, for limit rows; 0: all.
func (w *worker) runOnShards(x *exec.Execution, limit int) error {
	if err := w.record.run(x, limit); err != nil {
		return err
	}
	return w.results.confirmAll()
}

// control runs a statement that is no query. b is the binding of its portal, or nil for a Query.
func (w *worker) control(st *exec.Statement, b *wire.Binding) error {
	c := w.c
	if err := w.drain(); err != nil {
		return err
	}
	switch {
	case st.Plan == nil:
		w.Out.WriteEmpty(wire.EmptyQuery)
		return nil
	case st.Is(plan.ExplainRoute):
		return w.explain(st, b)
	case !st.Is(plan.DDL): // which SendPreamble counts
		w.e.counts.Queries++
	}
	if st.Is(plan.Deallocate) || st.Is(plan.DeallocateAll) {
		return w.deallocate(st)
	}
	if setter := (localSetter{w}); setter.applies(st) {
		if served, err := setter.query(st); served || err != nil {
			return err
		}
	}
	err := c.ControlChecked(st)
	switch {
	case err != nil:
	case st.Is(plan.DiscardAll):
		c.statements.freeNamed()
	case st.Is(plan.RollbackTo):
		// A server frees the names of the portals since the savepoint. One that has run is of no use, whatever its age.
		maps.DeleteFunc(c.portals.named, func(_ string, p portal) bool { return p.done })
	}
	return err
}

// deallocate frees the client's own names only. Those of SQL's PREPARE are in the session that it has kept.
func (w *worker) deallocate(st *exec.Statement) error {
	c := w.c
	name := st.Plan.Name
	if err := c.Transaction().Usable(); err != nil {
		return err
	}
	if st.Is(plan.Deallocate) && c.statements.named[name] != nil {
		c.statements.set(name, nil)
		w.Out.WriteComplete(st.Plan.Tag)
		return nil
	}
	if st.Is(plan.DeallocateAll) {
		c.statements.freeNamed()
	}
	switch passed, err := c.Deallocate(st); {
	case passed:
		return err
	case st.Is(plan.Deallocate):
		return sqlerr.Refuse(sqlerr.NoStatement, "", "prepared statement %q does not exist", name)
	}
	w.Out.WriteComplete(st.Plan.Tag)
	return nil
}
