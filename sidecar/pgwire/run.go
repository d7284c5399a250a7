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

// start routes the query st, and sends it to its session, behind the sidecar's own checks, such as that the shard owns
// the rows. b is its Bind, or nil if it is a statement of a Query. The returned portal says where the query runs: in a
// session, or as an execution on several shards. With a Bind the query is only bound, and runs at its Execute. Without
// one the caller must still run it if it needs several shards, or a check of unique keys on other shards.
//
// start does not wait for the answer, which is relayed as it arrives. txn.Transaction.Conclude waits for it at the end
// of the batch, and commits.
func (w *worker) start(st *exec.Statement, b *wire.Binding) (portal, error) {
	return w.startWith(st, b, backend.Relay)
}

// startWith routes and sends the query st, without waiting for the answer. b is its Bind, or nil for a Query. use says
// whether the server's BindComplete is relayed to the client or discarded. The returned portal says where st runs. The
// caller must still run st if it has a Bind, or needs several shards or a check of unique keys on other shards.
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
		st, err = router.WithCheckedSizes(st, p, arguments)
	}
	if err == nil {
		st, err = s.AsPrepared(st)
	}
	if err != nil {
		return portal{}, err
	}
	w.record.placed(st, p.Keys)
	router.NoteInserted(p)
	// A wrong guess of the shard may give its session back only if no later message can need the portal there.
	p.Guess.Alone = p.Guess.Alone && w.in.runsOnce(b)
	started := portal{statement: st, shard: s.Shard()}
	spreads := p.Method != plan.NoMethod
	last := spreads && w.in.endsWith(b)
	// A row limit does not interrupt procedural code.
	if st.Plan.Procedural {
		last = w.in.runsOnce(b)
	}
	if err := router.SendPreamble(s, st, p, arguments, last); err != nil {
		return portal{}, err
	}
	started.watch, started.homeOwnsAll = router.Watch(st, p)
	switch {
	case b == nil && spreads:
		started.execution, err = w.validate(s, st, p)
	case b == nil && started.watch != nil:
		// The caller has runWatched send the statement.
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
		started.withoutOIDs = !slices.Contains(b.ResultFormats, wire.BinaryFormat) ||
			!st.Plan.Effects.Has(bind.UsesCursor|bind.Executes) && s.IsPlain(&st.Statement)
		if spreads {
			started.execution = w.c.Current().Execution(s, st, name, arguments, p)
		} else if started.watch != nil {
			started.arguments = bytes.Clone(arguments)
		}
	}
	return started, err
}

// beforeQuery ends the pipeline of the sidecar's own statements in s, if st must not run inside it. It is called just
// before st is sent as a Query. From version 18 on, a server takes such a pipeline for a transaction block, and would
// accept a cursor that it must refuse outside of one.
func (w *worker) beforeQuery(s *txn.Session, st *exec.Statement) error {
	effects := st.Plan.Effects
	needsBlock := effects.Has(bind.DeclaresCursor) && !effects.Has(bind.SessionState)
	if needsBlock && !w.MultiStatement && !w.c.InBlock() {
		return s.Settle()
	}
	return s.BeforeStatement()
}

// validate returns the execution, not yet started, for st: a statement of a Query that runs on the several shards that
// p names. It first asks the server to check st and the client's rights without running it, in the session that is
// passed as home, and does not wait for the outcome.
func (w *worker) validate(home *txn.Session, st *exec.Statement, p exec.Placement) (*exec.Execution, error) {
	if st.Plan.Parameters > 0 {
		return nil, sqlerr.Refuse(sqlerr.UndefinedParameter, "", "there is no parameter $%d", st.Plan.Parameters)
	}
	own := &exec.Statement{
		Statement: wire.Statement{SQL: bytes.Clone(st.SQL)}, Scanned: st.Scanned.Clone(), Plan: st.Plan,
	}
	if err := home.Parse(&own.Statement, backend.Discard); err != nil {
		return nil, err
	}
	home.Validate()
	return w.c.Current().Execution(home, own, "", nil, p), nil
}

// afterStatement forwards the data of a COPY FROM STDIN, and then sends the sidecar's own queries that must follow the
// statement of p, which has just been sent to s. Where needed, these retake the session's advisory lock, ask what the
// statement's functions have done, and confirm that the shard still owns all rows, or that an answer may be cached.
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
	if p.homeOwnsAll {
		s.ConfirmAlone()
	}
	w.results.confirm(s)
	return nil
}

// runOnShards serves one Execute of x, a statement that runs on several shards. It gives the client at most limit rows,
// or with 0 all. If the statement has missed the result cache, it then asks the shards whether the answer may be
// stored.
func (w *worker) runOnShards(x *exec.Execution, limit int) error {
	if err := w.record.run(x, limit); err != nil {
		return err
	}
	return w.results.confirmAll()
}

// control runs a control statement, such as BEGIN, SET, DDL or EXPLAIN (ROUTE), after all earlier answers have arrived.
// b is the binding of its portal, or nil for a Query.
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
	case !st.Is(plan.DDL):
		// The router counts DDL when it sends it.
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
		// A server frees the names of the portals that were made since the savepoint. A control statement's portal that
		// has run is of no further use, so its name is freed whatever its age.
		maps.DeleteFunc(c.portals.named, func(_ string, p portal) bool { return p.controlDone })
	}
	return err
}

// deallocate serves DEALLOCATE and DEALLOCATE ALL. Statements that the client has named in a Parse message are freed in
// the sidecar. Those made by the SQL command PREPARE are freed in the session that the client has kept for them. No
// statement of another client is freed.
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
