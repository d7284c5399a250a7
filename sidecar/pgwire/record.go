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
	// maxAnswered is how many ended statements a batch collects before it has them counted.
	maxAnswered = 1024
	// maxSpareEntries is how many entries an idle worker has room for.
	maxSpareEntries = 16
)

// recorder makes one record of each statement of a worker's batch.
//
// The worker sends statements without waiting for their answers. But the client gets the answers in order, so the
// recorder queues the statements, and watches the client's output for the message that ends the oldest. It has them
// counted at the end of the batch, since until then the batch may be repeated, and its commit may fail.
//
// A statement's time runs from its first message, or from the end of the statement before, to its last answer. The last
// statement of a batch also has the time of the commit.
type recorder struct {
	observer *observer
	client   *client

	entries  []entry
	answered int // so many have their last answer
	marked   int // so many precede the batch's mark

	arrived   time.Time // when the worker took up the message in hand
	unrelated bool      // that message is neither of the last entry, nor a Sync, Flush or Close
	repeated  time.Time // when the first attempt of a repeated batch began; zero: the next statement is no repetition
	lastEnd   time.Time // of the last statement that was counted
}

// entry is a statement that has not been counted yet. If it is only parsed or bound, it counts only if that fails.
type entry struct {
	sqlstats.Record
	statement    *exec.Statement // to know its next message by
	awaits       byte            // ParseComplete, BindComplete, or CommandComplete for any end of an execution
	limit        int             // the rows that its Execute has asked for
	began, ended time.Time
}

// assign prepares the recorder for a client, or with nil for none.
func (r *recorder) assign(o *observer, c *client) {
	if r.observer, r.client = o, c; cap(r.entries) > maxSpareEntries {
		r.entries = nil
	}
}

func (r *recorder) now() time.Time { return r.observer.loop.Now() }

// last returns the statement in hand.
func (r *recorder) last() *entry { return &r.entries[len(r.entries)-1] }

// message precedes each message of the client.
func (r *recorder) message(kind byte) {
	if r.arrived = r.now(); kind != wire.Sync && kind != wire.Flush && kind != wire.Close {
		r.unrelated = true
	}
}

// parse, bind and execute make st the statement in hand, for a message of their name. execute stands for a statement of
// a Query too. Its st is nil for a cursor's portal, and continued says that the portal has been executed before.
func (r *recorder) parse(st *exec.Statement) { r.begin(st, wire.ParseComplete) }

func (r *recorder) bind(st *exec.Statement) { r.advance(st, wire.ParseComplete, wire.BindComplete) }

func (r *recorder) execute(st *exec.Statement, limit int, continued bool) {
	r.advance(st, wire.BindComplete, wire.CommandComplete)
	r.last().limit, r.last().Continued = limit, continued
}

// advance goes on with the last entry if that is st at the step before, and otherwise begins another.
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
	if r.unrelated = false; !r.repeated.IsZero() {
		e.began = r.repeated
		r.repeated = time.Time{}
	}
}

// routeOfKind returns the route of a statement of which nothing else is said.
func routeOfKind(st *exec.Statement) sqlstats.Route {
	switch {
	case st == nil || st.Is(plan.Query):
		return sqlstats.OneShard
	case st.Is(plan.DDL):
		return sqlstats.DDL
	}
	return sqlstats.Control
}

// placed follows the routing of the statement in hand. st is what runs in its place, which has ids filled in.
func (r *recorder) placed(st *exec.Statement, keys []bind.Key) {
	e := r.last()
	if e.statement = st; len(keys) > 0 {
		e.SetKeys(len(keys), keys[0].Text)
	}
}

// run is x.Run for the statement in hand.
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

// twoPhases says that the transaction commits in two phases, after the statement in hand.
func (r *recorder) twoPhases() {
	if len(r.entries) > 0 && r.last().Route != sqlstats.DDL {
		r.last().Route = sqlstats.TwoPhase
	}
}

// Hit says that the cache has answered the statement with so many rows. saved is how long the database took when it
// last ran the statement, or 0 if that is not known.
func (r *recorder) Hit(rows int, saved time.Duration) {
	e := r.last()
	e.Route = sqlstats.Cache
	e.Lookup = sqlstats.Hit
	e.Saved = saved
	r.served(rows)
}

// loaded says that the row cache has missed, and has answered the statement with so many rows from their shard.
func (r *recorder) loaded(rows int) {
	e := r.last()
	e.Route = sqlstats.OneShard
	e.Lookup = sqlstats.Miss
	r.served(rows)
}

// ranOnReplica says that a replica has answered the statement with so many rows.
func (r *recorder) ranOnReplica(rows int) {
	e := r.last()
	bypass := e.Reason
	r.served(rows)
	e.OnReplica = true
	e.Reason = bypass
}

// notOnReplica says why no replica runs a statement that has missed. reason must hold no literal of the statement.
func (r *recorder) notOnReplica(reason string) {
	r.last().NotOnReplica = sqlstats.Reason{Text: reason, At: r.now().UnixMilli()}
}

// served ends a statement whose answer the worker writes itself, since that answer may not pass through Answered.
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

// Miss says that the statement was looked up in the cache, and not found.
func (r *recorder) Miss() { r.last().Lookup, r.last().Reason = sqlstats.Miss, "" }

// lookedUp notes what a lookup of the statement's result has found: see results.Answer.
func (r *recorder) lookedUp(narrowed, invalidatedBy string) {
	e := r.last()
	e.Narrowed = narrowed
	e.InvalidatedBy = invalidatedBy
}

// Bypass says why the statement is not looked up in the cache. reason must hold no literal of the statement.
func (r *recorder) Bypass(reason string) { r.last().Reason = reason }

// Answered implements wire.Watcher.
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
		e.Rows, e.ended = rows, r.now()
		r.answered++
	}
}

// mark follows the batch's mark, before which all is answered. The last statement stays, for its commit.
func (r *recorder) mark() {
	r.count(min(r.answered, max(len(r.entries)-1, 0)))
	r.marked = len(r.entries)
}

// rewind forgets the statements since the mark, which are repeated.
func (r *recorder) rewind() {
	if len(r.entries) > r.marked {
		r.repeated = r.entries[r.marked].began
	}
	r.entries = slices.Delete(r.entries, r.marked, len(r.entries))
	r.answered = min(r.answered, r.marked)
}

// fail ends the batch's statements with err. It is of the oldest that lacks its answer, and a server skips the rest.
func (r *recorder) fail(err error) {
	switch gone := r.client.gone(); {
	case r.answered < len(r.entries):
		r.entries = slices.Delete(r.entries, r.answered+1, len(r.entries))
	case gone:
		return
	case r.unrelated || len(r.entries) == 0:
		r.begin(nil, wire.CommandComplete)
		r.last().Shape, r.last().Route = r.observer.unknown, sqlstats.Control
	}
	e := r.last()
	report := sqlerr.ForClient(err)
	if e.State = report.Code; r.client.gone() {
		e.State = sqlerr.ConnectionFailure
	}
	if e.State == sqlerr.NotSupported && isOwn(report) {
		e.Route, e.Reason = sqlstats.Refused, reasonOf(report.Message)
	}
	if e.ended.IsZero() || r.answered < len(r.entries) {
		e.ended = r.now()
	}
	e.awaits = wire.CommandComplete
	r.answered = len(r.entries)
	r.end()
}

// isOwn reports whether the sidecar has made an error, or one of ringside's functions on a shard has raised it.
func isOwn(report *pgconn.PgError) bool {
	innermost, _, _ := strings.Cut(report.Where, "\n")
	return report.Routine == "" || report.Routine == "exec_stmt_raise" && strings.Contains(innermost, " ringside.")
}

// reasonOf returns the message of a refusal without what may quote a value: a server's words, or an option, which
// follow a colon. What the router adds to its own phrase has only names.
func reasonOf(message string) string {
	reason, _, _ := strings.Cut(strings.TrimPrefix(message, "the statement needs several shards: "), ": ")
	return strings.Clone(reason)
}

// end has the batch's statements counted.
func (r *recorder) end() {
	if n := len(r.entries); n > 0 && r.answered == n && !r.unrelated {
		e := r.last()
		e.Took = r.now().Sub(later(e.ended, r.arrived)) // of the commit
	}
	r.count(r.answered)
	r.entries = slices.Delete(r.entries, 0, len(r.entries))
	r.marked = 0
	r.repeated = time.Time{}
}

// count hands over the first n entries, which are answered.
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

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
