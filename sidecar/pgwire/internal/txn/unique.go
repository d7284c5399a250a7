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

// This file runs a statement whose rows may violate a unique or exclusion constraint together with rows of other
// shards. Package unique describes the protocol.

const (
	// copyYieldTimeout is how long a statement that cannot be retried, such as COPY, waits for a conflicting writer on
	// an earlier shard before it yields.
	copyYieldTimeout = 250 * time.Millisecond
	// maxMisdirected is the largest number of retries of an upsert whose rows have met other conflicts than were
	// foreseen, and so went to the wrong shard.
	maxMisdirected = 8
)

var (
	// watchUniqueStatement has a shard note the rows to which the next statement gives new unique values.
	watchUniqueStatement = wire.Own(origin.WatchUniqueSQL)
	// uniqueSavepointStatement sets the savepoint to which a checked statement can be undone.
	uniqueSavepointStatement = wire.Own("savepoint ringside_unique")
	// undoUniqueStatement undoes a checked statement.
	undoUniqueStatement = wire.Own("rollback to ringside_unique")
	// releaseUniqueStatement releases the savepoint of a checked statement.
	releaseUniqueStatement = wire.Own("release ringside_unique")
	// forgetRowsStatement has a shard discard the rows that it has noted, and stop noting.
	forgetRowsStatement = wire.Own(`select pg_catalog.set_config('ringside.unique', 'over', true),
pg_catalog.set_config('ringside.unique_rows', '', true), pg_catalog.set_config('ringside.unique_rows_depth', '', true)`)
)

// UniqueWatch is one execution of a statement whose rows must be checked against the unique and exclusion constraints
// on other shards. It withholds the statement's answer during the check, and may undo and retry the statement.
type UniqueWatch struct {
	// uniqueNeed describes which unique values the statement may write.
	uniqueNeed
	// st is the statement whose rows are checked. It is nil if the check is of the rows that earlier statements have
	// kept for deferrable constraints.
	st *plan.Statement
	// caller sends the shards the queries that look for conflicts with the statement's unique values.
	caller uniqueCaller
	// leftToCommit is true if the statement's unique values are checked on other shards only if the commit reports that
	// they need it. The statement then has no savepoint.
	leftToCommit bool
	// maySkip is true if the statement may have an ON CONFLICT DO NOTHING that covers an index which is newer than the
	// schema that it was routed by.
	maySkip bool

	// The remaining fields describe the present attempt.

	// check compares the unique values that the statement's present attempt has written with the rows of other shards.
	check unique.Check
	// armed has the sessions whose shards note the rows that the statement's present attempt writes, for the check of
	// their unique values.
	armed []armedSession
	// spreads is true if package exec runs the statement on several shards and writes its answer. It is false if one
	// session runs it.
	spreads bool
	// withheld is true once the statement's answer has begun to be held back from the client, until its unique values
	// are checked. If the output holds nothing back after that, the client has already got a part of the answer.
	withheld bool
	// proposed has the rows that the statement's ON CONFLICT proposes to insert, once their shards were looked up.
	// Otherwise it is nil.
	proposed *unique.Proposed
}

// armedSession is a session whose shard notes the rows that a statement writes, for the check of their unique values.
type armedSession struct {
	// Session is the session that runs the statement, or a part of it.
	*Session
	// take is the call that fetches from the shard the rows with new unique values that the statement has written.
	take unique.Call
	// taken is the pending answer with the rows to which the statement has given new unique values. It is nil until the
	// call that fetches them is sent.
	taken *backend.Answer
}

// Watch returns the UniqueWatch that runs st and checks its rows against unique constraints on other shards. It returns
// nil if the rows need no such check. Call it after SendPreamble.
//
// alone is true if they need none only because the home shard owns all rows. The caller must then call
// Session.ConfirmAlone after the statement, which makes the shard confirm that.
func (r *Router) Watch(st *exec.Statement, p exec.Placement) (w *UniqueWatch, alone bool) {
	c := r.c
	tx := c.tx
	route := &r.route
	if !route.Effects.Has(bind.Writes) {
		return nil, false
	}
	scope := c.m.uniques().Scope(c.m.topology())
	if scope == nil {
		return nil, false
	}
	// The schema lacks what the transaction's own DDL has made.
	unknown := tx.ddl.Ran() || tx.ddl.MayReroute() || tx.settings.pathStale
	standing := tx.standingOverride()
	unknown = unknown || tx.routed.Watched()
	hinted := standing.Shard != "" || standing.Key != nil || st.Scanned.Hint.Shard != nil || st.Scanned.Hint.Key != nil
	reaches := route.Sharded || route.Unknown || p.Method == plan.Reference || hinted
	need := uniqueNeed{tx: tx, scope: scope, writes: route.Unique, filled: c.batch.filledColumns, triggers: route.RunsTriggers}
	if p.Method == plan.Scatter && len(route.Unique.Moved) > 0 {
		// Another writer of the same value could probe the row's new shard before the move, and its old one after.
		need.writes.Changed = slices.Concat(route.Unique.Changed, route.Unique.Moved)
	}
	need.catches = route.Code.Catches
	need.hidden = reaches && (unknown || route.Unique.Exist && (route.RunsTriggers || route.Unique.Cascades))
	switch {
	case scope.Alone() && p.Method == plan.NoMethod:
		return nil, need.hidden || len(route.Unique.Inserted)+len(route.Unique.Changed) > 0
	case p.Method == plan.Insert && len(route.Unique.Inserted)+len(route.Unique.Random) > 0:
		// The operator may have to locate the rows that the new ones conflict with, which needs a watch.
	case !need.any():
		return nil, false
	}
	need.filled = slices.Clone(need.filled)
	return &UniqueWatch{uniqueNeed: need, st: st.Plan, maySkip: tx.routed.Watched() && hasWord(st, "nothing")}, false
}

// ConfirmAlone sends a query that fails unless the session's shard still owns all rows of the cluster. Call it after a
// write that has skipped the check of unique values on other shards because they own no rows. It does not wait.
func (s *Session) ConfirmAlone() { s.Post(servesAllStatement, wire.NoArguments) }

// Run runs the statement, and checks the unique values that it writes against the other shards. It withholds the answer
// until they have passed. If a concurrent writer of a conflicting value has precedence, it undoes the statement, waits
// for that writer, and retries. A statement that cannot be retried, such as COPY, fails instead. Run may also leave the
// check to the commit (leftToCommit), and then returns with the answer still withheld.
//
// run sends the statement to s, or runs it on several shards if s is nil. Its argument is true for a retry. last is
// true if the batch ends with the statement.
func (w *UniqueWatch) Run(s *Session, last bool, run func(again bool) error) error {
	tx := w.tx
	batch := tx.c.batch
	last = last && !tx.explicit
	// Most executions of a statement that inserts nothing leave the unique values alone. So the commit reports the rare
	// one that needs a check, which saves the others a round trip.
	w.leftToCommit = s != nil && last && len(tx.others) == 0 && !s.keepsRows && !w.insertsAny() && batch.Retryable() &&
		tx.m.committer.TakesWatch(tx.describe())
	w.caller = uniqueCaller{tx: tx, began: tx.m.now()}
	w.spreads = s == nil
	var moves sqlerr.Retry
	for attempt, misdirected := 0, 0; ; attempt++ {
		w.begin(false)
		if s != nil {
			if attempt > 0 {
				s.sendRecheck() // Rows may have moved during the wait before this attempt.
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
		if err := w.prepareRetry(err, &moves, &misdirected); err != nil {
			return err
		}
	}
}

// begin prepares the check of unique values for a new attempt of the statement, under the present topology, and
// registers it with the batch. final is true if deferred constraints are due too, as before the commit.
func (w *UniqueWatch) begin(final bool) {
	tx := w.tx
	w.scope = cmp.Or(tx.m.uniques().Scope(tx.m.topology()), w.scope)
	w.armed = w.armed[:0]
	w.withheld = false
	w.proposed = nil
	tx.c.batch.watch = w
	w.check = unique.Check{Scope: w.scope, Caller: &w.caller, Later: w.st == nil, Final: final || w.leftToCommit}
	if !w.check.Final {
		w.check.Modes = tx.constraintModes()
	}
}

// arm prepares s for the check of the statement's unique values: it sets a savepoint for undoing the statement, unless
// the check is put off until the commit, and has the shard record the rows that the statement writes. If s alone runs
// the statement, its answer is withheld from then on. If w.st is nil, arm only sets the savepoint. It does nothing if w
// is nil, if s is prepared already, or if no row needs a check.
func (w *UniqueWatch) arm(s *Session) {
	if w == nil || w.armedOf(s) != nil || w.st != nil && !w.any() {
		return
	}
	if w.armed = append(w.armed, armedSession{Session: s}); !w.leftToCommit {
		s.inOwnSavepoint = true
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
		w.withheld = true
	}
	s.Run(watchUniqueStatement, wire.BinaryArguments(w.argument()), use)
}

// armedOf returns the entry of s among the sessions whose shards note the statement's rows, or nil if s is not among
// them.
func (w *UniqueWatch) armedOf(s *Session) *armedSession {
	if i := slices.IndexFunc(w.armed, func(a armedSession) bool { return a.Session == s }); i >= 0 {
		return &w.armed[i]
	}
	return nil
}

// sessions returns the sessions whose shards note the rows that the statement's present attempt writes, for the check
// of unique values.
func (w *UniqueWatch) sessions() []*Session {
	return each.Map(w.armed, func(a armedSession) *Session { return a.Session })
}

// sendTake sends s the call that fetches the rows with new unique values which its shard has noted. Call it after
// sending the statement. It does nothing if w is nil, or if the shard notes no rows.
func (w *UniqueWatch) sendTake(s *Session) {
	if w == nil {
		return
	}
	if a := w.armedOf(s); a != nil {
		a.take = w.check.Take(s.Shard())
		a.taken = s.sendUniqueCall(a.take)
	}
}

// checkRows waits for the statement, and checks the unique values that it has written against the other shards. It
// returns the statement's error, or else that of unique.Check.Run.
func (w *UniqueWatch) checkRows() error {
	if w.st != nil && !w.any() { // The ids of a COPY have turned out to be new, so its rows need no check.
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
		takes[i] = a.take
		answers[i] = a.taken.Rows[0][0]
	}
	if !w.retryable() {
		w.check.Patience = copyYieldTimeout
	}
	w.check.Drawn = w.onlyAllocatedIDs()
	return w.check.Run(takes, answers)
}

// retryable reports whether the statement can be retried without the client's help or knowledge.
func (w *UniqueWatch) retryable() bool {
	return w.st == nil || !w.copies() && (!w.withheld || w.tx.c.batch.Out.Withholds())
}

// copies reports whether the statement is a COPY FROM STDIN, whose data the client cannot be asked for again.
func (w *UniqueWatch) copies() bool { return w.st != nil && w.st.Effects.Has(bind.CopyIn) }

// keep accepts an attempt of the statement whose unique values have passed their check: the client gets the withheld
// answer, and the savepoints are released at the sessions' next use. last is true if the transaction commits next,
// which makes the release needless. It also marks the sessions whose shards keep rows for a deferred check (keepsRows).
func (w *UniqueWatch) keep(last bool) {
	w.tx.c.batch.Out.Admit()
	for _, a := range w.armed {
		if a.keepsRows = a.keepsRows || slices.Contains(w.check.Kept, a.Shard()); last {
			continue
		}
		a.PostLater(releaseUniqueStatement) // This releases an operator's later savepoint too.
	}
}

// undo rolls the statement back to its savepoint, and discards its withheld answer. It also waits for whatever else the
// sessions were sent. If the check was left to the commit, there is no savepoint, and undo only discards the answer.
func (w *UniqueWatch) undo() error {
	w.tx.c.batch.Out.Withdraw()
	if w.leftToCommit {
		return nil
	}
	for _, a := range w.armed {
		a.deferred = nil
		a.undone = true
		a.ForgetWrote()
		a.Post(undoUniqueStatement, wire.NoArguments)
		a.Post(releaseUniqueStatement, wire.NoArguments)
	}
	return settleAll(w.sessions())
}

// prepareRetry handles err, the error from one attempt to run the statement and check its unique values. It returns nil
// if it has undone the statement for a retry, and otherwise the error that ends the statement. It may first wait for a
// conflicting writer to end, or pause after a move of rows.
//
// moves paces the retries after rows have moved between shards. misdirected counts the retries of an upsert that went
// to another shard than that of its conflicting row.
func (w *UniqueWatch) prepareRetry(err error, moves *sqlerr.Retry, misdirected *int) error {
	repeatable := w.retryable() && !w.leftToCommit
	violation, _ := errors.AsType[*unique.Violation](err)
	yield, _ := errors.AsType[*unique.Yield](err)
	moved, _ := errors.AsType[*unique.MovedError](err)
	_, refused := errors.AsType[*origin.UniqueRefusal](err)
	switch {
	case refused:
		return cmp.Or(w.undo(), err)
	case moved != nil:
		conflict := sqlerr.Conflict(moved.Shard, "%s", moved.Reason)
		if !repeatable || w.tx.c.batch.Retryable() {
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
		if w.check.Probed { // The statement itself has succeeded, so its answer must be taken back.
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
		return w.refuse(violation) // The conflicting value comes from DO UPDATE, so the violation is real.
	case *misdirected > maxMisdirected:
		err = sqlerr.Refuse(sqlerr.NotSupported, "Give the indexed columns the values that are stored, one row at a time.",
			"ON CONFLICT cannot tell on which shard its rows conflict: a trigger or the statement changes their values")
	default:
		err = nil
	}
	return cmp.Or(w.undo(), err)
}

// restateWait turns err, the result of waiting for a concurrent writer of a conflicting unique value, into the error
// for the client. A violation becomes PostgreSQL's error for it, and a move of rows between shards becomes a
// serialization failure. If repeats is true the statement is retried anyway, so such a move gives nil.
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

// errYielded returns the conflict for a statement that had to give way to another writer, and cannot be retried by
// itself.
func errYielded(y *unique.Yield) error {
	return sqlerr.Conflict(y.Shard(), "%v", y)
}

// refuse undoes a statement that has caused the violation v, and returns the error for the client. It undoes the
// statement at once, so that its rows hold up no other writer.
func (w *UniqueWatch) refuse(v *unique.Violation) error {
	if w.mayBeCaught(v) {
		return cmp.Or(w.undo(), errUncaught(v))
	}
	return cmp.Or[error](w.undo(), writeError(v, w.armed[0].maySee(v)))
}

// isLeftToCommit reports whether the check of the statement's unique values on other shards is put off until the
// commit, and runs only if the commit finds that the statement has written any. It reports false if w is nil.
func (w *UniqueWatch) isLeftToCommit() bool { return w != nil && w.leftToCommit }

// checkLeftRows checks a statement's unique values on the other shards, if that was put off until the commit, and gives
// the client the answer if they pass. It does nothing for another statement, or if w is nil.
func (w *UniqueWatch) checkLeftRows() error {
	if !w.isLeftToCommit() {
		return nil
	}
	w.tx.c.batch.watch = nil
	if err := w.checkRows(); err != nil {
		return w.prepareRetry(err, nil, new(0))
	}
	w.tx.c.batch.Out.Admit()
	return nil
}

// watchedClient is the client as package exec sees it. It implements exec.Client, and withholds the answer of a
// statement whose unique values must be checked first. Package exec writes only when the sessions owe the client
// nothing, so its first message begins the answer to the statement.
type watchedClient struct {
	// c is the client that gets the answer.
	c *Client
}

// Output returns the buffer for the messages to the client. If the statement's unique values must be checked first, the
// buffer withholds what is written from then on, until that grows too large. The answer to a COPY is not withheld here.
func (c watchedClient) Output() *wire.Output {
	out := c.c.front.Output()
	if w := c.c.batch.watch; w != nil && w.spreads && !w.withheld && !w.copies() {
		w.withheld = true
		out.Withhold()
	}
	return out
}

// Relay sends st to s as a Query, gives the client the answer, and passes on the COPY data that the server may ask for.
// If the statement's unique values must be checked on other shards, the answer is withheld as Output describes.
func (c watchedClient) Relay(s exec.Session, st *exec.Statement) error {
	c.Output()
	return c.c.front.Relay(s, st)
}

// AwaitRoom waits until the buffer of output for the client is no longer full. It fails if the client's request is
// cancelled or the client disconnects.
func (c watchedClient) AwaitRoom() error { return c.c.front.AwaitRoom() }

// PollCopy consumes and returns the client's next message of a COPY. It returns nil if none has arrived yet, or while
// the client is not reading its output.
func (c watchedClient) PollCopy() wire.Message { return c.c.front.PollCopy() }

// AwaitInput waits until PollCopy may have a message: for more input, or for room in the output. It may return early.
func (c watchedClient) AwaitInput() { c.c.front.AwaitInput() }
