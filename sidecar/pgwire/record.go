package pgwire

import (
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/internal/sqlstats"
)

const (
	// maxAnswered is how many answered statements a recorder collects at most. With that many it adds them to the
	// statistics without waiting for ReadyForQuery.
	maxAnswered = 1024
	// maxSpareEntries is the largest capacity of recorder.entries that an idle worker keeps.
	maxSpareEntries = 16
)

// recorder makes one record of each statement of a worker's batch, for the statistics.
//
// The worker sends statements without waiting for their answers. But the client gets the answers in order, so the
// recorder queues the statements, and watches the client's output for the message that ends the oldest. It gives them
// to the observer at the end of the batch, since until then the batch may be retried, and its commit may fail.
//
// A statement's time runs from its first message, or from the end of the statement before, to its last answer. The last
// statement of a batch also has the time of the commit.
type recorder struct {
	// observer adds the finished records to the statistics and the slow log. It is nil while no client is being served.
	observer *observer
	// client is the client whose statements are recorded. It is nil while no client is being served.
	client *client

	// entries are the records of the statements that have not been added to the statistics yet, oldest first.
	entries []entry
	// answered is how many statements at the start of entries have had their last answer.
	answered int
	// marked is how many statements at the start of entries come before the point to which a retry goes back, and so
	// survive one.
	marked int

	// arrived is when the sidecar began to handle the client's present message.
	arrived time.Time
	// unrelated is true if no record was begun or continued for the client's latest message, not counting Sync, Flush
	// and Close. A later error, or the time of the commit, is then not charged to the last answered statement.
	unrelated bool
	// retryBegan is when the first attempt at retried statements began. The next recorded statement takes it as its
	// start, so that its time includes the failed attempts. It is zero if that statement is no retry.
	retryBegan time.Time
	// lastEnd is when the last statement ended that the recorder has finished with. The next statement's time starts no
	// earlier.
	lastEnd time.Time
}

// entry is the record of a statement that has not been added to the statistics yet. A statement that is only parsed or
// bound is counted only if that fails.
type entry struct {
	// Record is what the statistics get of the statement, such as its duration, its row count and its error.
	sqlstats.Record
	// statement is the recorded statement, by which the recorder recognizes that a later Bind or Execute belongs to
	// this entry.
	statement *exec.Statement
	// awaits is the type of the answer that completes the recorded statement: ParseComplete, BindComplete, or
	// CommandComplete, which stands for any end of an execution.
	awaits byte
	// limit is the row limit of the statement's Execute, and so its row count after PortalSuspended. 0 means no limit.
	limit int
	// began is when the sidecar took up the statement's first message. For the first statement of a retry, that is in
	// the first attempt.
	began time.Time
	// ended is when the statement's latest step (Parse, Bind or Execute) was answered or has failed. It is zero until
	// then.
	ended time.Time
}

// assign has the recorder record the statements of c, and give the records to o for the statistics. With nil for both,
// it detaches the recorder from its client.
func (r *recorder) assign(o *observer, c *client) {
	r.observer = o
	r.client = c
	if cap(r.entries) > maxSpareEntries {
		r.entries = nil
	}
}

// now returns the time of the event loop's clock.
func (r *recorder) now() time.Time { return r.observer.loop.Now() }

// last returns the newest record, which is that of the present statement. There must be one.
func (r *recorder) last() *entry { return &r.entries[len(r.entries)-1] }

// message notes the time at which the sidecar begins to handle a client's message of the type kind. It is called before
// each message.
func (r *recorder) message(kind byte) {
	if r.arrived = r.now(); kind != wire.Sync && kind != wire.Flush && kind != wire.Close {
		r.unrelated = true
	}
}

// parse begins the record of st for the statistics, at its Parse message.
func (r *recorder) parse(st *exec.Statement) { r.begin(st, wire.ParseComplete) }

// bind notes a Bind of st for the statistics. It continues the record of the Parse just before, or else begins a new
// one.
func (r *recorder) bind(st *exec.Statement) { r.advance(st, wire.ParseComplete, wire.BindComplete) }

// execute records an Execute of st with a row limit, or a statement of a Query. It continues the record of the Bind
// just before, or else begins a new one. st is nil for a cursor's portal. continued is true if the portal has been
// executed before.
func (r *recorder) execute(st *exec.Statement, limit int, continued bool) {
	r.advance(st, wire.BindComplete, wire.CommandComplete)
	e := r.last()
	e.limit = limit
	e.Continued = continued
}

// advance moves the record of st on to its next step, as from Parse to Bind. The parameters from and to are the types
// of the answers that end the previous step and the next one. It continues the newest record if that is of st, is at
// the previous step, and comes after the point to which a retry goes back. Otherwise it begins a new record.
func (r *recorder) advance(st *exec.Statement, from, to byte) {
	n := len(r.entries)
	if n == r.marked || r.last().statement != st || r.last().awaits != from {
		r.begin(st, to)
		return
	}
	r.last().awaits = to
	r.answered = min(r.answered, n-1)
	r.unrelated = false
}

// begin starts a new record of st for the statistics. awaits is the type of the answer that will complete the record,
// such as ParseComplete.
func (r *recorder) begin(st *exec.Statement, awaits byte) {
	if r.answered >= maxAnswered {
		r.count(r.answered)
	}
	r.entries = append(r.entries, entry{})
	e := r.last()
	e.Shape, e.Form = r.observer.shapeOf(st, r.client.Dialect().SearchPath)
	e.Route = routeOfKind(st)
	e.statement = st
	e.awaits = awaits
	e.began = r.arrived
	if r.unrelated = false; !r.retryBegan.IsZero() {
		e.began = r.retryBegan
		r.retryBegan = time.Time{}
	}
}

// routeOfKind returns the category under which the statistics count st (one shard, DDL or control), unless its
// execution reports another one.
func routeOfKind(st *exec.Statement) sqlstats.Route {
	switch {
	case st == nil || st.Is(plan.Query):
		return sqlstats.OneShard
	case st.Is(plan.DDL):
		return sqlstats.DDL
	}
	return sqlstats.Control
}

// placed records by how many shard keys the present statement was routed, and the first of them. st is the statement
// that is sent, which may be a rewritten one, as with ids filled in. It replaces the record's statement.
func (r *recorder) placed(st *exec.Statement, keys []bind.Key) {
	e := r.last()
	if e.statement = st; len(keys) > 0 {
		e.SetKeys(len(keys), keys[0].Text)
	}
}

// run runs x for at most limit rows, or with 0 for all, and returns the error of x.Run. It records how the present
// statement has run: on one shard, with the rows of several shards collected on the home shard (gathered) or passed on
// as they came (streamed), or as a write or LOCK on several shards (split).
func (r *recorder) run(x *exec.Execution, limit int) error {
	err := x.Run(limit)
	switch e := r.last(); {
	case x.OnOneShard():
		e.Route = sqlstats.OneShard
	case x.Gathers():
		e.Route = sqlstats.Gathered
	case x.Method() == plan.Scatter:
		e.Route = sqlstats.Streamed
	default:
		e.Route = sqlstats.Split
	}
	return err
}

// twoPhases records that the present statement is followed by a two-phase commit. DDL is still counted as DDL.
func (r *recorder) twoPhases() {
	if len(r.entries) > 0 && r.last().Route != sqlstats.DDL {
		r.last().Route = sqlstats.TwoPhase
	}
}

// Hit records that the cache has answered the present statement with that number of rows. saved is how long the
// database took to compute the cached result, or 0 if that is not known.
func (r *recorder) Hit(rows int, saved time.Duration) {
	e := r.last()
	e.Route = sqlstats.Cache
	e.Lookup = sqlstats.Hit
	e.Saved = saved
	r.served(rows)
}

// loaded records that the present statement has missed the row cache, and was answered with that number of rows by a
// load from the shard.
func (r *recorder) loaded(rows int) {
	e := r.last()
	e.Route = sqlstats.OneShard
	e.Lookup = sqlstats.Miss
	r.served(rows)
}

// ranOnReplica records that a replica has answered the present statement with that number of rows.
func (r *recorder) ranOnReplica(rows int) {
	e := r.last()
	bypass := e.Reason
	r.served(rows)
	e.OnReplica = true
	e.Reason = bypass
}

// notOnReplica records why no replica runs the present statement, which has missed the cache. reason must hold no
// literal of the statement.
func (r *recorder) notOnReplica(reason string) {
	r.last().NotOnReplica = sqlstats.Reason{Text: reason, At: r.now().UnixMilli()}
}

// served records that the present statement has ended with that number of rows. It is for an answer that the sidecar
// writes itself, as from the cache, since such an answer may not pass through Answered. It clears the recorded reason
// for not using the cache.
func (r *recorder) served(rows int) {
	e := r.last()
	n := len(r.entries)
	e.Rows = uint64(rows)
	e.Reason = ""
	e.awaits = wire.CommandComplete
	if r.answered >= n-1 {
		e.ended = r.now()
		r.answered = n
	}
}

// Miss records that the present statement was looked up in the cache, and not found. It clears any reason that Bypass
// has recorded.
func (r *recorder) Miss() {
	e := r.last()
	e.Lookup = sqlstats.Miss
	e.Reason = ""
}

// lookedUp records the details of the present statement's lookup in the result cache. narrowed names the columns whose
// values limit which writes invalidate the result, and invalidatedBy names the table whose write has caused a miss.
// Either may be empty.
func (r *recorder) lookedUp(narrowed, invalidatedBy string) {
	e := r.last()
	e.Narrowed = narrowed
	e.InvalidatedBy = invalidatedBy
}

// Bypass records why the cache is not used for the present statement. reason must hold no literal of the statement.
func (r *recorder) Bypass(reason string) { r.last().Reason = reason }

// Answered completes the record of the oldest unanswered statement, if a message of the type kind is what that
// statement awaits. rows is the count in a CommandComplete. The client's output calls Answered as answers are written,
// by the interface wire.Watcher.
func (r *recorder) Answered(kind byte, rows uint64) {
	if r.answered == len(r.entries) {
		return
	}
	e := &r.entries[r.answered]
	switch kind {
	case wire.PortalSuspended:
		kind = wire.CommandComplete
		rows = uint64(e.limit)
	case wire.EmptyQuery:
		kind = wire.CommandComplete
	}
	if kind == e.awaits {
		e.Rows = rows
		e.ended = r.now()
		r.answered++
	}
}

// mark notes that a retry of the client's messages would start after the statements recorded so far, so that their
// records survive it. All of them are answered by then. mark adds them to the statistics, except for the last one,
// which may still get the time or the error of the commit.
func (r *recorder) mark() {
	r.count(min(r.answered, max(len(r.entries)-1, 0)))
	r.marked = len(r.entries)
}

// rewind drops the records of the statements that are about to be retried, which are those begun since the last call of
// mark. It keeps the start time of the first, so that the failed attempt counts toward the retry's duration.
func (r *recorder) rewind() {
	if len(r.entries) > r.marked {
		r.retryBegan = r.entries[r.marked].began
	}
	r.entries = slices.Delete(r.entries, r.marked, len(r.entries))
	r.answered = min(r.answered, r.marked)
}

// fail records that the client's request has failed with err, and adds its statements to the statistics. The error
// belongs to the oldest unanswered statement, and the later ones are dropped, since a server skips them. If all are
// answered, it belongs to the last one, or to a new record if the failed message was of no statement. If all are
// answered and the client has left, fail does nothing.
func (r *recorder) fail(err error) {
	switch gone := r.client.gone(); {
	case r.answered < len(r.entries):
		r.entries = slices.Delete(r.entries, r.answered+1, len(r.entries))
	case gone:
		return
	case r.unrelated || len(r.entries) == 0:
		r.begin(nil, wire.CommandComplete)
		r.last().Shape = r.observer.unknown
		r.last().Route = sqlstats.Control
	}
	e := r.last()
	report := sqlerr.ForClient(err)
	if e.State = report.Code; r.client.gone() {
		e.State = sqlerr.ConnectionFailure
	}
	if e.State == sqlerr.NotSupported && isOwn(report) {
		e.Route = sqlstats.Refused
		e.Reason = reasonOf(report.Message)
	}
	if e.ended.IsZero() || r.answered < len(r.entries) {
		e.ended = r.now()
	}
	e.awaits = wire.CommandComplete
	r.answered = len(r.entries)
	r.end()
}

// isOwn reports whether an error comes from ringside: the sidecar has made it, or one of ringside's functions on a
// shard has raised it.
func isOwn(report *pgconn.PgError) bool {
	innermost, _, _ := strings.Cut(report.Where, "\n")
	return report.Routine == "" || report.Routine == "exec_stmt_raise" && strings.Contains(innermost, " ringside.")
}

// reasonOf returns the message of a refusal, cut so that it quotes no value. A server's words or an option may quote
// one, and they follow a colon. What the router adds to its own phrase has only names, and so stays.
func reasonOf(message string) string {
	reason, _, _ := strings.Cut(strings.TrimPrefix(message, "the statement needs several shards: "), ": ")
	return strings.Clone(reason)
}

// end finishes the records of a client's request, before its ReadyForQuery. It adds the time of the commit to the last
// statement, adds the statements that were executed or have failed to the statistics, and drops the others.
func (r *recorder) end() {
	if n := len(r.entries); n > 0 && r.answered == n && !r.unrelated {
		e := r.last()
		// This is the time of the commit, to which count adds the statement's own.
		e.Took = r.now().Sub(later(e.ended, r.arrived))
	}
	r.count(r.answered)
	r.entries = slices.Delete(r.entries, 0, len(r.entries))
	r.marked = 0
	r.retryBegan = time.Time{}
}

// count removes the n oldest records, whose statements must be answered. It computes their durations, and adds to the
// statistics those that were executed or have failed.
func (r *recorder) count(n int) {
	for i := range n {
		e := &r.entries[i]
		e.Took += max(e.ended.Sub(later(e.began, r.lastEnd)), 0)
		if r.lastEnd = e.ended; e.awaits == wire.CommandComplete && e.Shape != nil {
			r.observer.add(&e.Record, r.client, e.ended)
		}
	}
	r.entries = slices.Delete(r.entries, 0, n)
	r.answered = r.answered - n
	r.marked = max(r.marked-n, 0)
}

// later returns the later of two times.
func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
