package txn

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/internal/unique"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/ddl"
)

// This file runs a statement whose rows may conflict with rows of other shards. Package unique has the protocol.

const (
	// copyPatience is how long a statement that cannot be repeated waits for a writer on an earlier shard before it
	// yields.
	copyPatience = 250 * time.Millisecond
	// maxMisdirected is how often an upsert is repeated whose rows have met other conflicts than were foreseen.
	maxMisdirected = 8
)

var (
	watchUniqueStatement     = wire.Own(origin.WatchUniqueSQL)
	uniqueSavepointStatement = wire.Own("savepoint ringside_unique")
	undoUniqueStatement      = wire.Own("rollback to ringside_unique")
	releaseUniqueStatement   = wire.Own("release ringside_unique")
	forgetRowsStatement      = wire.Own(`select pg_catalog.set_config('ringside.unique', 'over', true),
pg_catalog.set_config('ringside.unique_rows', '', true), pg_catalog.set_config('ringside.unique_rows_depth', '', true)`)
)

// UniqueWatch is one execution of such a statement.
type UniqueWatch struct {
	uniqueNeed
	st           *plan.Statement // nil: there is no statement, and the rows are those kept for deferrable constraints
	caller       uniqueCaller
	leftToCommit bool // the commit tells whether it needs a check, and it has no savepoints
	// maySkip says that its DO NOTHING may cover an index that is newer than its schema.
	maySkip bool

	// Of the present attempt.
	check    unique.Check
	armed    []armedSession
	spreads  bool             // an operator writes the answer
	shown    bool             // the answer has been withheld; so if it is not now, the client has a part of it
	proposed *unique.Proposed // by an ON CONFLICT
}

// armedSession is a session whose shard notes the statement's rows.
type armedSession struct {
	*Session
	take  unique.Call
	taken *backend.Answer // nil: take has not been sent
}

// Watch follows SendPreamble. It returns nil if the statement's rows need no check on other shards. alone says that
// this is so only while the home shard owns all rows, so that ConfirmAlone must follow the statement.
func (r *Router) Watch(st *exec.Statement, p exec.Placement) (w *UniqueWatch, alone bool) {
	c, tx, route := r.c, r.c.tx, &r.route
	if !route.Effects.Has(bind.Writes) {
		return nil, false
	}
	scope := c.m.uniques().Scope(c.m.topology())
	if scope == nil {
		return nil, false
	}
	// The schema lacks what the transaction's own DDL has made.
	unknown := tx.ddl.Ran() || tx.ddl.Possible() || tx.settings.pathStale
	standing := tx.standingOverride()
	unknown = unknown || tx.routed.Watched()
	reaches := route.Sharded || route.Unknown || p.Method == plan.Reference || standing.Shard != "" || standing.Key != nil ||
		st.Scanned.Hint.Shard != nil || st.Scanned.Hint.Key != nil
	need := uniqueNeed{tx: tx, scope: scope, writes: route.Unique, filled: c.batch.drawn, triggers: route.RunsTriggers}
	if p.Method == plan.Scatter && len(route.Unique.Moved) > 0 {
		// Another writer of the same value could probe the row's new shard before the move, and its old one after.
		need.writes.Changed = slices.Concat(route.Unique.Changed, route.Unique.Moved)
	}
	need.catches = route.Code.Catches
	need.hidden = reaches && (unknown || route.Unique.Exist && (route.RunsTriggers || route.Unique.Cascades))
	switch {
	case scope.Alone() && p.Method == plan.NoMethod:
		return nil, need.hidden || len(route.Unique.Inserted)+len(route.Unique.Changed) > 0
	case p.Method == plan.Insert && len(route.Unique.Inserted)+len(route.Unique.Random) > 0: // it may have to locate
	case !need.any():
		return nil, false
	}
	need.filled = slices.Clone(need.filled)
	return &UniqueWatch{uniqueNeed: need, st: st.Plan, maySkip: tx.routed.Watched() && hasWord(st, "nothing")}, false
}

// ConfirmAlone has the shard confirm that it owns all rows. See unique.Scope.Alone.
func (s *Session) ConfirmAlone() { s.Post(servesAllStatement, wire.NoArguments) }

// Run calls run, which sends the statement to s, or with nil runs it on several shards. Then it checks the rows, and
// withholds the answer until they have passed. If another writer goes first, it undoes the statement and calls run
// again. last says that the batch ends with the statement.
func (w *UniqueWatch) Run(s *Session, last bool, run func(again bool) error) error {
	tx, batch := w.tx, w.tx.c.batch
	last = last && !tx.explicit
	// Where most executions leave the values alone, the commit tells of one that does not, which saves a round trip.
	w.leftToCommit = s != nil && last && len(tx.others) == 0 && !s.keepsRows && !w.insertsAny() && batch.Repeatable() &&
		tx.m.committer.TakesWatch(tx.describe())
	w.caller = uniqueCaller{tx: tx, began: tx.m.now()}
	w.spreads = s == nil
	var moves sqlerr.Retry
	for attempt, misdirected := 0, 0; ; attempt++ {
		w.begin(false)
		if s != nil {
			if attempt > 0 {
				s.sendRecheck() // the wait may have been long
			}
			w.arm(s)
		}
		err := run(attempt > 0)
		if err == nil && w.leftToCommit {
			return nil
		}
		if err == nil && (!last || w.any()) {
			err = w.checkRows()
		}
		if batch.watch = nil; err == nil {
			w.keep(last)
			return nil
		}
		if err := w.prepareRepeat(err, &moves, &misdirected); err != nil {
			return err
		}
	}
}

// begin starts an attempt, by the present topology.
func (w *UniqueWatch) begin(final bool) {
	tx := w.tx
	w.scope = cmp.Or(tx.m.uniques().Scope(tx.m.topology()), w.scope)
	w.armed = w.armed[:0]
	w.shown = false
	w.proposed = nil
	tx.c.batch.watch = w
	w.check = unique.Check{Scope: w.scope, Caller: &w.caller, Later: w.st == nil, Final: final || w.leftToCommit}
	if !w.check.Final {
		w.check.Modes = tx.constraintModes()
	}
}

// arm precedes the statement in a session. w may be nil.
func (w *UniqueWatch) arm(s *Session) {
	if w == nil || w.armedOf(s) != nil || w.st != nil && !w.any() {
		return
	}
	if w.armed = append(w.armed, armedSession{Session: s}); !w.leftToCommit {
		s.saved = true
		s.Post(uniqueSavepointStatement, wire.NoArguments)
		if w.spreads {
			s.SpareSent()
		}
	}
	if w.st == nil {
		return
	}
	use := backend.Discard
	if !w.spreads {
		use = backend.Withhold
		w.shown = true
	}
	s.Run(watchUniqueStatement, wire.BinaryArguments(w.argument()), use)
}

func (w *UniqueWatch) armedOf(s *Session) *armedSession {
	if i := slices.IndexFunc(w.armed, func(a armedSession) bool { return a.Session == s }); i >= 0 {
		return &w.armed[i]
	}
	return nil
}

func (w *UniqueWatch) sessions() []*Session {
	return each.Map(w.armed, func(a armedSession) *Session { return a.Session })
}

// sendTake follows the statement in a session. w may be nil.
func (w *UniqueWatch) sendTake(s *Session) {
	if w == nil {
		return
	}
	if a := w.armedOf(s); a != nil {
		a.take = w.check.Take(s.Shard())
		a.taken = s.sendUniqueCall(a.take)
	}
}

// checkRows waits for the statement, and returns its error or that of unique.Check.Run.
func (w *UniqueWatch) checkRows() error {
	if w.st != nil && !w.any() { // the ids of a COPY have turned out to be new
		for _, a := range w.armed {
			a.Post(forgetRowsStatement, wire.NoArguments)
		}
		return settleAll(w.sessions())
	}
	for _, a := range w.armed {
		if a.taken == nil {
			w.sendTake(a.Session)
		}
	}
	if err := settleAll(w.sessions()); err != nil {
		return withoutParameters(err)
	}
	takes := make([]unique.Call, len(w.armed))
	answers := make([][]byte, len(w.armed))
	for i, a := range w.armed {
		takes[i], answers[i] = a.take, a.taken.Rows[0][0]
	}
	if !w.repeatable() {
		w.check.Patience = copyPatience
	}
	w.check.Drawn = w.onlyDrawn()
	return w.check.Run(takes, answers)
}

// repeatable reports whether the statement can be run again without the client's help or knowledge.
func (w *UniqueWatch) repeatable() bool {
	return w.st == nil || !w.copies() && (!w.shown || w.tx.c.batch.Out.Withholds())
}

func (w *UniqueWatch) copies() bool { return w.st != nil && w.st.Effects.Has(bind.CopyIn) }

// keep makes the attempt a part of the transaction, which with last is about to commit.
func (w *UniqueWatch) keep(last bool) {
	w.tx.c.batch.Out.Admit()
	for _, a := range w.armed {
		if a.keepsRows = a.keepsRows || slices.Contains(w.check.Kept, a.Shard()); last {
			continue
		}
		a.PostLater(releaseUniqueStatement) // an operator's savepoint goes with it
	}
}

// undo takes the statement and its answer back. It also waits for whatever else the sessions were sent.
func (w *UniqueWatch) undo() error {
	w.tx.c.batch.Out.Withdraw()
	if w.leftToCommit {
		return nil
	}
	for _, a := range w.armed {
		a.later = nil
		a.undone = true
		a.ForgetWrote()
		a.Post(undoUniqueStatement, wire.NoArguments)
		a.Post(releaseUniqueStatement, wire.NoArguments)
	}
	return settleAll(w.sessions())
}

// prepareRepeat handles the error of an attempt. It returns nil if the statement is undone, and is to run again.
func (w *UniqueWatch) prepareRepeat(err error, moves *sqlerr.Retry, misdirected *int) error {
	repeatable := w.repeatable() && !w.leftToCommit
	violation, _ := errors.AsType[*unique.Violation](err)
	yield, _ := errors.AsType[*unique.Yield](err)
	moved, _ := errors.AsType[*unique.MovedError](err)
	switch {
	case moved != nil:
		conflict := sqlerr.Conflict(moved.Shard, "%s", moved.Reason)
		if !repeatable || w.tx.c.batch.Repeatable() {
			w.tx.c.batch.Out.Withdraw()
			return conflict
		}
		return executor{w.tx}.Backoff(moves, conflict, w.undo)
	case yield != nil && repeatable:
		if err := w.undo(); err != nil {
			return err
		}
		return w.restateWait(yield.Await(), true)
	case yield != nil:
		if err := w.undo(); err != nil || !w.copies() {
			return cmp.Or[error](err, errYielded(yield))
		}
		return cmp.Or(w.restateWait(yield.Outcome(), false), errYielded(yield))
	case violation != nil && w.maySkip && w.proposed == nil:
		return cmp.Or(w.undo(), ddl.FencedOn(w.scope.Topology.Home()))
	case violation != nil && (w.proposed == nil || !w.proposed.Decides(violation)):
		return w.refuse(violation)
	case violation == nil && !errors.Is(err, unique.ErrStrays):
		if w.check.Probed { // the statement itself has succeeded
			w.tx.c.batch.Out.Withdraw()
		}
		return err
	}
	switch *misdirected++; {
	case violation != nil && violation.Unseen:
		err = sqlerr.Refuse(sqlerr.Serialization, "", "could not serialize access due to concurrent update")
	case !repeatable:
		err = sqlerr.Refuse(sqlerr.Serialization, "Repeat the transaction.", "ON CONFLICT has met a concurrent write")
	case *misdirected > maxMisdirected && violation != nil && !w.triggers && w.changes(violation.Index):
		return w.refuse(violation) // DO UPDATE has given the value
	case *misdirected > maxMisdirected:
		err = sqlerr.Refuse(sqlerr.NotSupported, "Give the indexed columns the values that are stored, one row at a time.",
			"ON CONFLICT cannot tell on which shard its rows conflict: a trigger or the statement changes their values")
	default:
		err = nil
	}
	return cmp.Or(w.undo(), err)
}

// restateWait returns the error for the client after a wait for another writer. With repeats a move is none.
func (w *UniqueWatch) restateWait(err error, repeats bool) error {
	if moved, ok := errors.AsType[*unique.MovedError](err); ok {
		if repeats {
			return nil
		}
		return sqlerr.Conflict(moved.Shard, "%s", moved.Reason)
	}
	if violation, ok := errors.AsType[*unique.Violation](err); ok {
		return writeError(violation, w.armed[0].maySee(violation))
	}
	return err
}

func errYielded(y *unique.Yield) error {
	return sqlerr.Conflict(y.Shard(), "%v", y)
}

// refuse undoes the statement at once, so that its rows hold up no other writer, and returns its error.
func (w *UniqueWatch) refuse(v *unique.Violation) error {
	if w.mayBeCaught(v) {
		return cmp.Or(w.undo(), errUncaught(v))
	}
	return cmp.Or[error](w.undo(), writeError(v, w.armed[0].maySee(v)))
}

// isLeftToCommit reports whether the commit has to tell if the statement needs a check. w may be nil.
func (w *UniqueWatch) isLeftToCommit() bool { return w != nil && w.leftToCommit }

// checkLeftRows checks such a statement. w may be nil.
func (w *UniqueWatch) checkLeftRows() error {
	if !w.isLeftToCommit() {
		return nil
	}
	w.tx.c.batch.watch = nil
	if err := w.checkRows(); err != nil {
		return w.prepareRepeat(err, nil, new(0))
	}
	w.tx.c.batch.Out.Admit()
	return nil
}

// watchedClient is the exec.Client of a transaction. An operator writes only when the sessions owe the client nothing,
// so its first message begins the answer to the statement.
type watchedClient struct{ c *Client }

func (c watchedClient) Output() *wire.Output {
	out := c.c.front.Output()
	if w := c.c.batch.watch; w != nil && w.spreads && !w.shown && !w.copies() {
		w.shown = true
		out.Withhold()
	}
	return out
}

func (c watchedClient) Relay(s exec.Session, st *exec.Statement) error {
	c.Output()
	return c.c.front.Relay(s, st)
}

func (c watchedClient) AwaitRoom() error       { return c.c.front.AwaitRoom() }
func (c watchedClient) PollCopy() wire.Message { return c.c.front.PollCopy() }
func (c watchedClient) AwaitInput()            { c.c.front.AwaitInput() }
