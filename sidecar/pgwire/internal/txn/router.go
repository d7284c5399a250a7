package txn

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/topology"
)

const (
	// topologyPoll is how often a task looks whether the sidecar has caught up with the home shard.
	topologyPoll = 5 * time.Millisecond
	// pinning are the effects that a transaction cannot take along to another shard.
	pinning = bind.Writes | bind.Locks | bind.SessionState | bind.Unlocks | bind.Alters | bind.DeclaresCursor | bind.CopyIn
)

// NoParams stands for the parameters of a Query. It is never changed.
var NoParams bind.Params

// Router takes statements to their sessions: Analyze says what one is, Locate where it runs, Choose attaches the
// transaction there, and SendPreamble sends what must come before it. Its memory is reused from statement to statement.
type Router struct {
	c       *Client
	scanner syntax.Scanner
	route   plan.Route // of the last statement that was located
	lag     *bind.Lag  // of the schema by which it was routed
	scratch []byte
}

// Shrink frees the memory that a large statement has left.
func (r *Router) Shrink() { *r = Router{c: r.c} }

// Route returns the route of the last call of Locate or Choose.
func (r *Router) Route() *plan.Route { return &r.route }

// Locate routes a statement, and places it under the present topology.
func (r *Router) Locate(st *exec.Statement, params *bind.Params) (exec.Placement, error) {
	c, m, tx := r.c, r.c.m, r.c.Transaction()
	pathStale := tx.settings.pathStale && (tx.current != nil || tx.holdsPathBack()) && !st.Is(plan.Set)
	if pathStale && (needsSchema(m.topology()) || tx.settings.namesOwnSchema) {
		if err := tx.readSearchPath(); err != nil {
			return exec.Placement{}, err
		}
	}
	for reloaded := false; ; {
		if err := c.awaitFences(st.Plan); err != nil {
			return exec.Placement{}, err
		}
		t, load := m.topology(), (*Client).loadSchema
		if schema := m.Schemas.Current(t); schema != nil {
			tx.schema = cmp.Or(tx.schema, schema)
			if err := tx.passFences(st.Plan); err != nil {
				return exec.Placement{}, err
			}
			if err := st.Plan.Route(schema, &c.dialect.Session, &st.Scanned, params, &r.route); err != nil {
				return exec.Placement{}, err
			}
			holds := r.heedLag(t, schema, st.Plan, reloaded)
			schema, err := r.routeNewTables(schema, st, params)
			if err != nil {
				return exec.Placement{}, err
			}
			if err := tx.refuseOwnObjects(&st.Plan.Own, schema); err != nil {
				return exec.Placement{}, err
			}
			// Functions and triggers are known as of the schema, and under the search path that was last read.
			if tx.namesAreUnsure() {
				r.route.Effects = st.Plan.Effects
				r.route.RunsTriggers = true
			}
			// An unknown name may be of a view that another sidecar has just made.
			if holds && (!r.route.Unknown || reloaded || t.HomeOwnsAll() || tx.ddl.Ran() || r.lacksOnlyNewTables()) {
				return r.place(t, schema, st)
			}
			if m.deps.Shards.Down(t.Home()) != nil {
				return exec.Placement{}, r.errHomeDown("it has a name that ringside does not know")
			}
			load = (*Client).reloadSchema
		}
		if err := errors.Join(c.task.Interrupted(), load(c)); err != nil {
			return exec.Placement{}, err
		}
		reloaded = true
	}
}

// namesAreUnsure reports whether a name may mean something else in the transaction than in the sidecar's schema.
func (tx *Transaction) namesAreUnsure() bool {
	return tx.ddl.Ran() || tx.ddl.Possible() || tx.settings.pathStale
}

// needsSchema reports whether the meaning of a name can decide where a statement runs, or behind which check.
func needsSchema(t *topology.Topology) bool {
	placed := func(table topology.Table) bool { return table.Column != "" || table.MayHaveCopies() }
	return len(t.Shards) > 1 || slices.ContainsFunc(t.Tables(), placed)
}

// place is exec.Place with what only the client's history tells.
func (r *Router) place(t *topology.Topology, schema *bind.Schema, st *exec.Statement) (exec.Placement, error) {
	c := r.c
	route := &r.route
	effects := st.Plan.Effects
	switch {
	case effects.Has(bind.UsesCursor) && c.cursors[st.Plan.Name] != "":
		return exec.Placement{Shard: c.cursors[st.Plan.Name], Reason: "the cursor is there"}, nil
	case effects.Has(bind.UsesCursor) && !effects.Has(bind.Writes):
		return exec.Placement{}, nil // a function has opened it, in the transaction's session
	case effects.Has(bind.Executes) && c.preparedOnAll:
		route.Target = plan.AllRows
		route.Reason = "PREPARE has named a sharded table"
		route.Hint = "Let the driver prepare it."
	case route.Unknown && c.tx.ddl.NamedSharded() && route.Target != plan.EveryShard:
		if err := c.tx.judgeUnknown(schema, st, route); err != nil {
			return exec.Placement{}, err
		}
	}
	for _, s := range c.held {
		st.Plan.Hide(schema, s.temporary, route)
	}
	p, err := exec.Place(t, route, exec.OverrideOf(st.Scanned.Hint), c.tx.standingOverride())
	if retry := &c.batch.retry; p.Check == exec.CheckKeys && p.Shard == retry.From && t.ShardIndex(retry.To) >= 0 {
		p.Shard = retry.To
	}
	return p.WithPolicies(t, route.Policies), err
}

// Choose attaches the transaction to the session in which a statement runs.
func (r *Router) Choose(st *exec.Statement, params *bind.Params) (*Session, exec.Placement, error) {
	tx := r.c.Transaction()
	if err := tx.Usable(); err != nil {
		return nil, exec.Placement{}, err
	}
	p, err := r.locateAfterPause(st, params)
	if err == nil && p.Check == exec.CheckHome && r.behind(p.Shard) {
		if err = r.catchUp(p.Shard); err == nil {
			p, err = r.locateAfterPause(st, params)
		}
	}
	if err != nil || !r.staysPlain(st, p) {
		tx.endPlainWrite()
	}
	if err != nil {
		return nil, p, r.invalidOr(st, err)
	}
	p = r.withGuess(st, params, p)
	if err = tx.learnRest(p); err == nil {
		err = tx.shareSnapshot(st.Plan, p)
	}
	if err == nil {
		err = tx.confirmChanges()
	}
	var s *Session
	switch {
	case err != nil:
	case r.route.Switching && r.route.Effects.Has(bind.Writes):
		err = sqlerr.Conflict(p.Shard, "the table's rows are being distributed")
	case p.Shard == "" && st.Plan.Effects.Has(bind.UsesCursor):
		s, err = tx.AttachAnywhere()
	case p.Shard == "":
		s, err = r.attachUnplaced(st)
	case p.Check == exec.CheckHome:
		s, p, err = r.attachForHome(st, p)
	case p.Method != plan.NoMethod && !p.Guess.Made():
		s, err = r.attachHome("it draws ids, or runs on several shards")
	default:
		s, err = tx.Attach(p.Shard)
		tx.standsIn = false
		if p.Check == exec.CheckKeys {
			r.c.lastShard = p.Shard
		}
	}
	if err == nil {
		err = r.c.task.Interrupted()
	}
	return s, p, err
}

// ChooseToParse returns a session that can parse a statement whose parameters are not known. The transaction's present
// session may not do: temporary tables and those of CREATE TABLE AS exist on one shard only. hasPortal says that the
// client's unnamed portal is in that session.
func (r *Router) ChooseToParse(st *exec.Statement, hasPortal bool) (*Session, error) {
	t := r.c.m.topology()
	tx := r.c.Transaction()
	if tx.snapshot.locksFirst && st.Is(plan.Query) { // Parse takes the session's snapshot
		if err := tx.shareSnapshot(st.Plan, exec.Placement{}); err != nil {
			return nil, err
		}
	}
	own := exec.OverrideOf(st.Scanned.Hint)
	standing := tx.standingOverride()
	away := standing.Key != nil || tx.current != nil && tx.current.Shard() != t.Home()
	switch {
	case hasPortal && !tx.pinned: // Attach would end the session that has the portal
	case st.Plan.Effects.Has(bind.UsesCursor):
	case own.Shard != "" && t.ShardIndex(own.Shard) >= 0:
		return tx.Attach(own.Shard)
	case standing.Shard == "" && r.c.defaultShard() != t.Home():
		_, schema, err := executor{tx}.Layout()
		if err != nil {
			return nil, err
		}
		if st.Plan.Portability(schema, &r.c.dialect.Session) == plan.NeedsHome {
			return nil, r.errHomeDown("it names a home table, or what ringside does not know")
		}
	case own.Key == nil && r.parsesNearby(st):
		return tx.attachNearby()
	case away && own.Key == nil && standing.Shard == "":
		schema := tx.m.Schemas.Current(t)
		if schema == nil {
			break
		}
		target := st.Plan.Target(schema, &r.c.dialect.Session)
		if target == plan.Home || target == plan.AllRows && standing.Key == nil {
			return tx.Attach(t.Home())
		}
	}
	return tx.AttachAnywhere()
}

// functionCall stands for any FunctionCall message, by which libpq reads and writes large objects.
var functionCall = &exec.Statement{Plan: &plan.Statement{Kind: plan.Query, Effects: bind.Writes | bind.Opaque}}

// ChooseForFunctionCall is Choose and SendPreamble for a FunctionCall.
func (r *Router) ChooseForFunctionCall() (*Session, error) {
	tx := r.c.Transaction()
	if err := tx.Usable(); err != nil {
		return nil, err
	}
	tx.endPlainWrite()
	r.route = plan.Route{Target: plan.Home, Reach: plan.Reach{Effects: functionCall.Plan.Effects, RunsTriggers: true}}
	if err := tx.shareSnapshot(functionCall.Plan, exec.Placement{}); err != nil {
		return nil, err
	}
	s, err := tx.attachFor(plan.Home)
	if err != nil {
		return nil, err
	}
	return s, r.SendPreamble(s, functionCall, exec.Placement{}, nil, false)
}

// invalidOr returns the home shard's error if routing has refused a statement that is invalid anyway, and else err.
// A client that prepares the statement gets that error too, before any routing.
func (r *Router) invalidOr(st *exec.Statement, err error) error {
	// An error with a routine is a server's, for an earlier statement of the pipeline.
	if e := sqlerr.ForClient(err); e.Code != sqlerr.NotSupported || e.Routine != "" || !st.Is(plan.Query) {
		return err
	}
	if r.c.defaultShard() != r.c.m.topology().Home() {
		return err
	}
	home, failed := r.c.tx.Attach(r.c.m.topology().Home())
	if failed == nil {
		failed = home.Parse(&wire.Statement{SQL: st.SQL, Types: st.Types}, backend.Discard)
	}
	if failed != nil {
		return failed
	}
	return cmp.Or(home.Await(), err)
}

// behind reports whether a shard has been heard at a later epoch than the sidecar's.
func (r *Router) behind(name string) bool {
	view, _ := r.c.m.deps.Shards.Confirmation(name).View()
	return view.Epoch > r.c.m.topology().Epoch
}

// catchUp waits for the topology that a shard is at, in which a home table may be sharded.
func (r *Router) catchUp(name string) error {
	m := r.c.m
	m.deps.Suspect()
	for end := m.now().Add(m.cfg.QueryWait); r.behind(name); {
		if m.now().After(end) {
			r.c.batch.Unmark()
			return sqlerr.Conflict(name, "the sidecar has not learnt the topology that the shard is at")
		}
		if err := r.c.task.Sleep(topologyPoll); err != nil {
			return err
		}
	}
	return nil
}
