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

// This file reads a client's values for currval and lastval from a session on the home shard before that loses them:
// with the reset for its next client, or before it is closed. A client that keeps its session pays nothing.

const (
	// collectWait is how long a session without a client has to tell its values.
	collectWait = 5 * time.Second
	// valuesPoll is how often a client looks whether the values of a former session have arrived.
	valuesPoll = time.Millisecond
	// unreadableFor is how long a user's sessions are not asked after one could not call the function. Each such
	// failure costs a session.
	unreadableFor = time.Minute
)

var (
	lastValuesStatement       = wire.Own("select * from ringside.last_values($1)")
	allLastValuesStatement    = wire.Own("select * from ringside.last_values(null)")
	discardSequencesStatement = wire.Own("discard sequences")
)

// Pooled is a session as its pool knows it.
type Pooled interface {
	// MarkDirty says that the session must be reset before another client's statement.
	MarkDirty()
	// CollectIfIdle has Session.Collect or Session.ReadValues called, unless a client has the session.
	CollectIfIdle()
}

// Session is what a pooled session has of sequences. It must not be copied once it is in use.
type Session struct {
	*backend.Backend
	shared *Shared
	pooled Pooled
	user   string

	checked bool                                   // see Client.Check
	values  *sessionValues                         // nil: it has none that a client may ask for
	reading struct{ from, until backend.Position } // the messages of the last ReadValues
}

// Session returns that of a new connection to a shard.
func (sh *Shared) Session(be *backend.Backend, user string, pooled Pooled) Session {
	return Session{Backend: be, shared: sh, pooled: pooled, user: user}
}

// Checked reports whether Client.Check has passed for the session.
func (s *Session) Checked() bool { return s.checked }

// sessionValues stands for what a client has drawn in one session since that was last cleared.
type sessionValues struct {
	owner     *Client // nil: the client has discarded them
	session   *Session
	at        uint64 // see lastValues
	sequences []uint32
	all       bool // any other sequence may have a value too

	cleared question // that has removed the client's earlier values from the session; zero: there were none
	read    question // zero until the session is asked
}

// question is a statement of the sidecar's own, which a session skips if an earlier one fails.
type question struct {
	answer *backend.Answer
	until  backend.Position
}

func ask(s *Session, st *wire.Statement, values ...[]byte) question {
	return question{answer: s.Ask(st, values...), until: s.Next()}
}

func (q question) done() bool { return q.answer != nil && q.answer.Done }

func (q question) failed(s *Session) bool {
	return q.answer != nil && !q.answer.Done && s.Answering() >= q.until
}

func (v *sessionValues) include(d *bind.Draws) {
	v.all = v.all || d.Any
	for _, some := range [][]uint32{d.Sharded, d.Others} {
		v.sequences = each.AppendNew(v.sequences, some...)
	}
}

// wanted reports whether a client may yet ask for the values. v may be nil.
func (v *sessionValues) wanted() bool { return v != nil && v.owner != nil && !v.owner.task.Gone }

// over reports whether the values have arrived, or never will.
func (v *sessionValues) over() bool {
	if v.read.answer == nil {
		return v.session.values != v || v.session.Lost() != nil
	}
	return v.read.done() || v.read.failed(v.session)
}

// deliver gives the client the values, as far as they have arrived.
func (v *sessionValues) deliver(to *lastValues) {
	if v.read.done() && (v.cleared.answer == nil || v.cleared.done()) {
		to.take(v.at, v.read.answer.Rows)
	} else if v.all || len(v.sequences) > 0 {
		to.lose(v.at, v.sequences, v.all)
	}
}

// ReadValues precedes whatever clears the session's values. It reports whether it has sent anything.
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

// NoteError takes the SQLSTATE of each error of the session.
func (s *Session) NoteError(state string) {
	const undefinedFunction = "42883"
	if s.Answering() >= s.reading.from && s.Answering() < s.reading.until &&
		(state == sqlerr.NoPrivilege || state == undefinedFunction) {
		s.shared.unreadable[s.user] = s.shared.runner.Now().Add(unreadableFor)
	}
}

// Collect reads the values of a session that has left the pool and has no client, and calls done afterwards. It
// reports false, and does not call done, if there is nothing to read.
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

// collector has a session for the time of Collect. It implements backend.Client.
type collector struct {
	session *Session
	task    task.Task
	out     wire.Output // stays empty
	timer   *evloop.Timer
	done    func()
}

// Wake follows each answer of the session, and its end.
func (c *collector) Wake() {
	if s := c.session; !s.Busy() {
		c.timer.Stop()
		if !s.TakeBack() {
			s.Close()
		}
		c.done()
	}
}

func (c *collector) Task() *task.Task       { return &c.task }
func (c *collector) Output() *wire.Output   { return &c.out }
func (c *collector) Backlogged() bool       { return false }
func (c *collector) Translates(string) bool { return false }
func (c *collector) StatementVersion() int  { return 0 }
func (c *collector) RevertStatements(int)   {}

// inSession returns the client's values in its session on the home shard, or nil.
func (q *Client) inSession(s *Session) *sessionValues {
	if v := s.values; v != nil && v.owner == q {
		return v
	}
	return nil
}

// keepLatest precedes a statement that may draw or read a value in s. It clears the session's values if the client has
// later ones elsewhere.
func (q *Client) keepLatest(s *Session) {
	if v := q.inSession(s); v != nil && (v.at != q.values.clock || v.cleared.failed(s)) {
		s.ReadValues()
		q.open(s).cleared = ask(s, discardSequencesStatement)
	}
}

// open returns what stands for the client's next draws in s.
func (q *Client) open(s *Session) *sessionValues {
	if q.inSession(s) == nil {
		q.takeArrived()
		s.pooled.MarkDirty()
		s.values = &sessionValues{owner: q, session: s, at: q.values.tick(), all: q.drawsLate}
		q.pending = append(q.pending, s.values)
	}
	return s.values
}

func (q *Client) takeArrived() {
	q.pending = slices.DeleteFunc(q.pending, func(v *sessionValues) bool {
		over := v.over()
		if over {
			v.deliver(&q.values)
		}
		return over
	})
}

// Gather returns when the client has all its values that its session on the home shard lacks.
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

// elsewhere reports whether the client has values that s lacks.
func (q *Client) elsewhere(s *Session) bool {
	return !q.values.empty() || slices.ContainsFunc(q.pending, func(v *sessionValues) bool { return v != s.values })
}

// discard forgets the client's values, but for those in except, which is about to discard them itself and may be nil.
func (q *Client) discard(except *sessionValues) {
	q.values = lastValues{clock: q.values.clock}
	q.pending = slices.DeleteFunc(q.pending, func(v *sessionValues) bool {
		if v != except {
			v.owner = nil
		}
		return v != except
	})
}
