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
	// topologyPoll is the interval at which a waiting task checks whether it can go on, as when the sidecar must catch
	// up with a shard's topology.
	topologyPoll = 5 * time.Millisecond
	// pinning are the effects that pin a transaction: after one of them it cannot be restarted on another shard.
	pinning = bind.Writes | bind.Locks | bind.SessionState | bind.Unlocks | bind.Alters | bind.DeclaresCursor | bind.CopyIn
)

// NoParams is the empty list of parameters, for a statement of a Query. Nothing may change it.
var NoParams bind.Params

// Router takes statements to their sessions: Analyze says what one is, Locate where it runs, Choose attaches the
// transaction there, and SendPreamble sends what must come before it. Its memory is reused from statement to statement.
type Router struct {
	// c is the client whose statements are routed.
	c *Client
	// scanner splits the text of a statement into its literals and the rest, by which plans are cached. Its buffers are
	// reused.
	scanner syntax.Scanner
	// route says where the most recently located statement must run, and what it may do.
	route plan.Route
	// lag describes the committed DDL that the sidecar's copy of the system catalogs still lacked when the last
	// statement was routed. It is nil if there was none.
	lag *bind.Lag
	// scratch is a reusable buffer for the encoded arguments of the query that checks that a shard owns a key.
	scratch []byte
}

// Shrink resets the router, except for its client, to free the buffers that a large statement has left in it.
func (r *Router) Shrink() { *r = Router{c: r.c} }

// Route returns which rows the statement routed last needs, and what it may do. SendPreamble adds to the result, and
// the next routing, as by Locate, Choose or ReplicaQuery, overwrites it.
func (r *Router) Route() *plan.Route { return &r.route }

// Locate returns the shard that a statement needs under the present topology, and the check that this shard owns its
// rows. It starts a transaction if there is none, and records the statement there for migrations to see. It may wait
// for the system catalogs to load, or for a migration. It uses a session only in rare cases, as to read a changed
// search path, or after the transaction's own DDL.
func (r *Router) Locate(st *exec.Statement, params *bind.Params) (exec.Placement, error) {
	c := r.c
	m := c.m
	tx := c.Transaction()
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
		t := m.topology()
		load := (*Client).loadSchema
		if schema := m.Schemas.Current(t); schema != nil {
			tx.schema = cmp.Or(tx.schema, schema)
			if err := tx.passFences(st.Plan); err != nil {
				return exec.Placement{}, err
			}
			if err := st.Plan.Route(schema, &c.dialect.Session, &st.Scanned, params, &r.route); err != nil {
				return exec.Placement{}, err
			}
			routeIsCurrent := r.correctForLag(t, schema, st.Plan, reloaded)
			schema, err := r.routeNewTables(schema, st, params)
			if err != nil {
				return exec.Placement{}, err
			}
			if err := tx.refuseOwnObjects(&st.Plan.Own, schema); err != nil {
				return exec.Placement{}, err
			}
			// The route knows functions and triggers only as the schema has them, under the search path that was last
			// read. If either may be outdated, the router assumes the worst.
			if tx.namesAreUnsure() {
				r.route.Effects = st.Plan.Effects
				r.route.RunsTriggers = true
			}
			// An unknown name may be that of a view which another sidecar has just made, so it is worth one reload.
			if routeIsCurrent &&
				(!r.route.Unknown || reloaded || t.HomeOwnsAll() || tx.ddl.Ran() || r.lacksOnlyNewTables()) {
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

// namesAreUnsure reports whether a name may mean something else in the transaction than in the sidecar's schema,
// because the transaction may have run DDL, or may have a search path that the sidecar has not read yet.
func (tx *Transaction) namesAreUnsure() bool {
	return tx.ddl.Ran() || tx.ddl.MayReroute() || tx.settings.pathStale
}

// needsSchema reports whether routing under t needs the schema. It does if the meaning of a name can decide where a
// statement runs, or behind which check.
func needsSchema(t *topology.Topology) bool {
	placed := func(table topology.Table) bool { return table.Column != "" || table.MayHaveCopies() }
	return len(t.Shards) > 1 || slices.ContainsFunc(t.Tables(), placed)
}

// place chooses the shard and the ownership check for the rows that st needs, as exec.Place does. It adds what only the
// client's history tells: its cursors, PREPARE statements, DDL and temporary tables, and the shard to which a retry was
// redirected.
func (r *Router) place(t *topology.Topology, schema *bind.Schema, st *exec.Statement) (exec.Placement, error) {
	c := r.c
	route := &r.route
	effects := st.Plan.Effects
	switch {
	case effects.Has(bind.UsesCursor) && c.cursors[st.Plan.Name] != "":
		return exec.Placement{Shard: c.cursors[st.Plan.Name], Reason: "the cursor is there"}, nil
	case effects.Has(bind.UsesCursor) && !effects.Has(bind.Writes):
		return exec.Placement{}, nil // A function has opened the cursor, in the transaction's session.
	case effects.Has(bind.Executes) && c.preparedOnAll:
		route.Target = plan.AllRows
		route.Reason = "PREPARE has named a sharded table"
		route.Hint = "Let the driver prepare it."
	case route.Unknown && c.tx.ddl.NamedSharded() && route.Target != plan.EveryShard:
		if err := c.tx.restrictUnknownNames(schema, st, route); err != nil {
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

// Choose finds the shard for a statement, and makes the transaction's session there the current one. It returns that
// session, and the shard with the check that it owns the statement's rows. For a statement on several shards, that is
// usually the home shard's session. Choose may wait for a session, for the system catalogs or for a move of rows, and
// above READ COMMITTED may take the transaction's snapshot on all shards.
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
		tx.onFallback = false
		if p.Check == exec.CheckKeys {
			r.c.lastShard = p.Shard
		}
	}
	if err == nil {
		err = r.c.task.Interrupted()
	}
	return s, p, err
}

// ChooseToParse returns a session that can parse a statement whose parameter values are not known yet. That is not
// always the transaction's present session, since temporary tables and those of CREATE TABLE AS exist on one shard
// only. The session becomes the current one. hasPortal is true if the client's unnamed portal is in the present one.
func (r *Router) ChooseToParse(st *exec.Statement, hasPortal bool) (*Session, error) {
	t := r.c.m.topology()
	tx := r.c.Transaction()
	if tx.snapshot.locksFirst && st.Is(plan.Query) { // Parse would take the session's snapshot.
		if err := tx.shareSnapshot(st.Plan, exec.Placement{}); err != nil {
			return nil, err
		}
	}
	own := exec.OverrideOf(st.Scanned.Hint)
	standing := tx.standingOverride()
	away := standing.Key != nil || tx.current != nil && tx.current.Shard() != t.Home()
	switch {
	case hasPortal && !tx.pinned: // Attaching elsewhere would give up the session that has the portal.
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

// functionCall is the statement that represents any FunctionCall message, by which libpq reads and writes large
// objects.
var functionCall = &exec.Statement{Plan: &plan.Statement{Kind: plan.Query, Effects: bind.Writes | bind.Opaque}}

// ChooseForFunctionCall returns the transaction's session for a FunctionCall message, by which libpq reads and writes
// large objects. The session is on the home shard unless the client has chosen another. It has been sent what must
// precede a write by unknown code, such as BEGIN. The caller sends the message itself next.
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

// invalidOr chooses the error for a statement that routing has refused with err. If the home shard finds the statement
// invalid anyway, invalidOr returns the shard's error, and otherwise err. A client that prepares the statement gets the
// shard's error too, before any routing. The shard is asked only if st is a query and err says "not supported" (0A000).
func (r *Router) invalidOr(st *exec.Statement, err error) error {
	// An error that names a routine comes from a server, and belongs to an earlier statement of the pipeline.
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

// behind reports whether the sidecar's topology is outdated: the named shard has reported a later epoch (version) of
// it.
func (r *Router) behind(name string) bool {
	view, _ := r.c.m.deps.Shards.Confirmation(name).View()
	return view.Epoch > r.c.m.topology().Epoch
}

// catchUp waits until the sidecar's topology is as new as the one that the named shard has reported, in which a table
// that the sidecar takes for unsharded may be sharded. It first has the sidecar read ringside's catalog again. After
// the time query_wait it returns a conflict error, for which the batch is not retried.
func (r *Router) catchUp(name string) error {
	m := r.c.m
	m.deps.Suspect()
	for end := m.now().Add(m.cfg.QueryWait); r.behind(name); {
		if m.now().After(end) {
			r.c.batch.ForbidRetry()
			return sqlerr.Conflict(name, "the sidecar has not learnt the topology that the shard is at")
		}
		if err := r.c.task.Sleep(topologyPoll); err != nil {
			return err
		}
	}
	return nil
}
