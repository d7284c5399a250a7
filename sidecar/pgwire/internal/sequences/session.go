package sequences

import (
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/evloop"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
)

// This file reads a client's values for currval and lastval from a session on the home shard before the session loses
// them: with the reset for its next client, or before it is closed. A client that keeps its session pays nothing.

const (
	// collectWait is how long a session without a client may take to report its last values. It is closed after that.
	collectWait = 5 * time.Second
	// valuesPoll is how often a waiting client checks whether the last values of a session that it has used before have
	// arrived.
	valuesPoll = time.Millisecond
	// unreadableFor is how long a user's sessions are not asked for their last values, after one of them could not call
	// ringside.last_values. Each such failure costs a session.
	unreadableFor = time.Minute
)

var (
	// lastValuesStatement reads a session's values for lastval, and for currval of the sequences with the OIDs $1.
	lastValuesStatement = wire.Own("select * from ringside.last_values($1)")
	// allLastValuesStatement reads a session's values for lastval, and for currval of all sequences.
	allLastValuesStatement = wire.Own("select * from ringside.last_values(null)")
	// discardSequencesStatement clears a session's values for currval and lastval.
	discardSequencesStatement = wire.Own("discard sequences")
)

// Pooled is what this package needs of the pool's record of a session.
type Pooled interface {
	// MarkDirty records that the session must be reset before it runs another client's statement.
	MarkDirty()
	// CollectIfIdle starts to read the session's values for currval and lastval, by Session.Collect or
	// Session.ReadValues. It does nothing if a client holds the session, or if the pool does not lend it.
	CollectIfIdle()
}

// Session tracks which client has last values in one pooled session. It must not be copied once it is in use.
type Session struct {
	// Backend is the session's connection to its shard.
	*backend.Backend
	// shared holds what all sessions of the event loop use: the task runner, and the users whose values for currval and
	// lastval cannot be read.
	shared *Shared
	// pooled lets this package mark the session as needing a reset, and have its values for currval and lastval read
	// while it is idle in the pool.
	pooled Pooled
	// user is the role that the session has logged in as.
	user string

	// checked is true once Client.Check has found it safe to call nextval in this session.
	checked bool
	// values stands for the values for currval and lastval that a client may have in this session. It is nil if there
	// are none, and after ReadValues. Their client may since have discarded them, or have left (see wanted).
	values *sessionValues
	// reading is the range of message numbers, without until itself, of the last query that reads the session's values
	// for currval and lastval. NoteError recognizes that query's errors by it.
	reading struct{ from, until backend.Position }
}

// Session returns the Session for be, a new connection to a shard that has logged in as user.
func (sh *Shared) Session(be *backend.Backend, user string, pooled Pooled) Session {
	return Session{Backend: be, shared: sh, pooled: pooled, user: user}
}

// Checked reports whether Client.Check has found that nextval in this session cannot repeat an id: after any failover,
// the server's sequences have been advanced past the ids that were already given out.
func (s *Session) Checked() bool { return s.checked }

// sessionValues stands for the last values that one client has allocated in one session since that session was last
// cleared. The values themselves stay on the server until they are read.
type sessionValues struct {
	// owner is the client to which these values for currval and lastval belong. It is nil once the client has discarded
	// them or has given up waiting for them.
	owner *Client
	// session is the session that has the values for currval and lastval.
	session *Session
	// at is the owning client's logical time when it began to allocate from sequences in the session. All the session's
	// values for currval and lastval count as of that time.
	at uint64
	// sequences lists the OIDs of the sequences for which the session may have a value for currval.
	sequences []uint32
	// all is true if the session may also have values for currval of sequences that the field sequences does not list.
	all bool

	// cleared is the DISCARD SEQUENCES that was sent to remove the client's earlier values from the session. It is zero
	// if there were none.
	cleared sentStatement
	// read is the query that reads the values for currval and lastval from the session. It is zero until ReadValues
	// sends it.
	read sentStatement
}

// sentStatement is a statement of the sidecar's own that has been sent to a session. The server skips it if an earlier
// statement fails.
type sentStatement struct {
	// answer receives the statement's rows. It is nil if no statement was sent.
	answer *backend.Answer
	// until is the sequence number of the session's first message after the statement. The statement has ended once the
	// server has answered all messages before that number.
	until backend.Position
}

// ask sends st to s with the given parameters, and does not wait for the answer.
func ask(s *Session, st *wire.Statement, values ...[]byte) sentStatement {
	return sentStatement{answer: s.Ask(st, values...), until: s.Next()}
}

// done reports whether the statement was sent and has succeeded.
func (q sentStatement) done() bool { return q.answer != nil && q.answer.Done }

// failed reports whether the statement was sent to s, and has failed or was skipped.
func (q sentStatement) failed(s *Session) bool {
	return q.answer != nil && !q.answer.Done && s.Answering() >= q.until
}

// include adds the sequences of d to those for which the session may have a value for currval.
func (v *sessionValues) include(d *bind.Draws) {
	v.all = v.all || d.Any
	for _, some := range [][]uint32{d.Sharded, d.Others} {
		v.sequences = each.AppendNew(v.sequences, some...)
	}
}

// wanted reports whether a client that is still connected may ask for these values of currval and lastval. v may be
// nil.
func (v *sessionValues) wanted() bool { return v != nil && v.owner != nil && !v.owner.task.Gone }

// finished reports whether the values for currval and lastval have arrived from the session, or never will.
func (v *sessionValues) finished() bool {
	if v.read.answer == nil {
		return v.session.values != v || v.session.Lost() != nil
	}
	return v.read.done() || v.read.failed(v.session)
}

// deliver merges the values for currval and lastval that were read from the session into to. If they have not arrived,
// or the session's earlier values were not cleared, it marks them as unknown in to.
func (v *sessionValues) deliver(to *lastValues) {
	if v.read.done() && (v.cleared.answer == nil || v.cleared.done()) {
		to.take(v.at, v.read.answer.Rows)
	} else if v.all || len(v.sequences) > 0 {
		to.markUnknown(v.at, v.sequences, v.all)
	}
}

// ReadValues sends a query that reads the session's values of currval and lastval for the client that owns them, and
// does not wait for the answer. It reports whether it has sent the query, which it does not if no client wants the
// values or the user cannot read them. Either way s forgets the values, so those not read become unknown to their
// client. Call it before anything that clears them on the server.
func (s *Session) ReadValues() bool {
	v := s.values
	s.values = nil
	if !v.wanted() || s.shared.runner.Now().Before(s.shared.unreadable[s.user]) {
		return false
	}
	s.reading.from = s.Next()
	if v.all {
		v.read = ask(s, allLastValuesStatement)
	} else {
		oids := each.Map(v.sequences, wire.Int4)
		v.read = ask(s, lastValuesStatement, wire.Array(wire.OIDOID, oids))
	}
	s.reading.until = s.Next()
	return true
}

// NoteError must be given the SQLSTATE of each error of the session. If the error shows that the user cannot call
// ringside.last_values, the user's sessions are not asked for their values of currval and lastval during unreadableFor.
func (s *Session) NoteError(state string) {
	const undefinedFunction = "42883"
	if s.Answering() >= s.reading.from && s.Answering() < s.reading.until &&
		(state == sqlerr.NoPrivilege || state == undefinedFunction) {
		s.shared.unreadable[s.user] = s.shared.runner.Now().Add(unreadableFor)
	}
}

// Collect starts to read the values for currval and lastval of a session that has been taken out of the pool and has no
// client, and calls done afterwards. It closes the session if that takes longer than collectWait, or leaves the session
// unfit for reuse. It reports false, and does not call done, if there is nothing to read or the session is not idle.
func (s *Session) Collect(done func()) bool {
	runner := s.shared.runner
	if !s.values.wanted() || s.Lost() != nil || !s.Quiet() || s.Status() != wire.StatusIdle || runner.Abandoned() {
		return false
	}
	c := &collector{session: s, done: done}
	c.task = task.New(runner, c)
	s.Lend(c)
	if !s.ReadValues() {
		s.TakeBack()
		return false
	}
	s.ResumeRead()
	s.Sync()
	c.timer = runner.AfterFunc(collectWait, func() {
		s.Close()
		c.Wake()
	})
	return true
}

// collector acts as the client of a session while Collect reads its last values. It implements backend.Client.
type collector struct {
	// session is the session whose values for currval and lastval are being read.
	session *Session
	// task is the task that backend.Client requires. It runs no code, and only passes the session's wake-ups to Wake.
	task task.Task
	// out is the output buffer that backend.Client requires. It stays empty.
	out wire.Output
	// timer closes the session if it has not answered within collectWait.
	timer *evloop.Timer
	// done is the callback of Collect, which is called when the session has answered or has ended.
	done func()
}

// Wake ends the reading of the session's values for currval and lastval, if no answer is outstanding: it detaches the
// collector from the session, closes the session if it cannot be reused, and calls done. It is called after each answer
// of the session, and when the session ends.
func (c *collector) Wake() {
	if s := c.session; !s.Busy() {
		c.timer.Stop()
		if !s.TakeBack() {
			s.Close()
		}
		c.done()
	}
}

// Task implements backend.Client. It returns the task through which the session wakes the collector.
func (c *collector) Task() *task.Task { return &c.task }

// Output implements backend.Client. It returns a buffer that stays empty.
func (c *collector) Output() *wire.Output { return &c.out }

// Backlogged implements backend.Client. It is always false, so the session is always read.
func (c *collector) Backlogged() bool { return false }

// Translates implements backend.Client. It is always false, since a collector needs no OIDs translated.
func (c *collector) Translates(string) bool { return false }

// StatementVersion implements backend.Client. It is always 0, since a collector has no prepared statements.
func (c *collector) StatementVersion() int { return 0 }

// RevertStatements implements backend.Client. It does nothing, since a collector has no prepared statements.
func (c *collector) RevertStatements(int) {}

// inSession returns the record of this client's values for currval and lastval in s, or nil if s has none of this
// client's.
func (q *Client) inSession(s *Session) *sessionValues {
	if v := s.values; v != nil && v.owner == q {
		return v
	}
	return nil
}

// keepLatest sends s statements that read and then clear the client's values for currval and lastval, if the client may
// have later ones elsewhere or the last clearing has failed. So a function in s never sees an outdated value. It does
// not wait. Call it before a statement that may allocate from a sequence, or call currval or lastval, in s.
func (q *Client) keepLatest(s *Session) {
	if v := q.inSession(s); v != nil && (v.at != q.values.clock || v.cleared.failed(s)) {
		s.ReadValues()
		q.open(s).cleared = ask(s, discardSequencesStatement)
	}
}

// open returns the record of the client's values for currval and lastval in s, to which the caller adds the sequences
// that it is about to use there. If there is none, open starts one, and marks s as needing a reset.
func (q *Client) open(s *Session) *sessionValues {
	if q.inSession(s) == nil {
		q.takeArrived()
		s.pooled.MarkDirty()
		s.values = &sessionValues{owner: q, session: s, at: q.values.tick(), all: q.mayAllocateLate}
		q.pending = append(q.pending, s.values)
	}
	return s.values
}

// takeArrived moves into q.values the pending values for currval and lastval that have arrived from their sessions, and
// marks as unknown those that never will.
func (q *Client) takeArrived() {
	q.pending = slices.DeleteFunc(q.pending, func(v *sessionValues) bool {
		over := v.finished()
		if over {
			v.deliver(&q.values)
		}
		return over
	})
}

// Gather waits until the sidecar holds all of the client's values for currval and lastval that home, its session on the
// home shard, lacks. It first has outdated values read and cleared from home. Values that have not arrived from other
// sessions within queryWait become unknown. Call it before a statement that calls currval or lastval.
func (q *Client) Gather(home *Session) error {
	now := q.shared.runner.Now
	q.values.endWrites()
	q.keepLatest(home)
	for end := now().Add(q.shared.queryWait); ; {
		q.takeArrived()
		at := slices.IndexFunc(q.pending, func(v *sessionValues) bool { return v != home.values })
		if at < 0 {
			return nil
		}
		var err error
		switch v := q.pending[at]; {
		case v.session == home:
			err = home.Await()
		case now().After(end):
			v.deliver(&q.values)
			v.owner = nil
			q.pending = slices.Delete(q.pending, at, at+1)
		default:
			if v.read.answer == nil {
				v.session.pooled.CollectIfIdle()
			}
			err = q.task.Sleep(valuesPoll)
		}
		if err != nil {
			return err
		}
	}
}

// hasValuesElsewhere reports whether the client has values for currval and lastval outside s, in the sidecar or in
// another session.
func (q *Client) hasValuesElsewhere(s *Session) bool {
	return !q.values.empty() || slices.ContainsFunc(q.pending, func(v *sessionValues) bool { return v != s.values })
}

// discard forgets the client's values for currval and lastval, in the sidecar and in all sessions but one. except is
// the record of the values in that session, which is about to run the client's own DISCARD. It may be nil.
func (q *Client) discard(except *sessionValues) {
	q.values = lastValues{clock: q.values.clock}
	q.pending = slices.DeleteFunc(q.pending, func(v *sessionValues) bool {
		if v != except {
			v.owner = nil
		}
		return v != except
	})
}
