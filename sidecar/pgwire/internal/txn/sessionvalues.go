package txn

import (
	"slices"
	"time"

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
	lastValuesStatement    = wire.Own("select * from ringside.last_values($1)")
	allLastValuesStatement = wire.Own("select * from ringside.last_values(null)")
)

// sessionValues stands for what a client has drawn in one session since that was last cleared.
type sessionValues struct {
	owner     *sequences // nil: the client has discarded them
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
		for _, sequence := range some {
			if !slices.Contains(v.sequences, sequence) {
				v.sequences = append(v.sequences, sequence)
			}
		}
	}
}

// wanted reports whether a client may yet ask for the values. v may be nil.
func (v *sessionValues) wanted() bool { return v != nil && v.owner != nil && !v.owner.c.task.Gone }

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

// readValues precedes whatever clears the session's values. It reports whether it has sent anything.
func (s *Session) readValues() bool {
	v := s.values
	if s.values = nil; !v.wanted() || s.m.now().Before(s.m.unreadable[s.User]) {
		return false
	}
	if s.reading.from = s.Next(); v.all {
		v.read = ask(s, allLastValuesStatement)
	} else {
		oids := make([][]byte, len(v.sequences))
		for i, sequence := range v.sequences {
			oids[i] = wire.Int4(sequence)
		}
		v.read = ask(s, lastValuesStatement, wire.Array(wire.OIDOID, oids))
	}
	s.reading.until = s.Next()
	return true
}

// noteUnreadable takes the SQLSTATE of each error of the session.
func (s *Session) noteUnreadable(state string) {
	const undefinedFunction = "42883"
	if s.Answering() >= s.reading.from && s.Answering() < s.reading.until &&
		(state == sqlerr.NoPrivilege || state == undefinedFunction) {
		s.m.unreadable[s.User] = s.m.now().Add(unreadableFor)
	}
}

// Close ends the session. One that is idle first tells its last client's values.
func (s *Session) Close() {
	if s.client != nil || s.relay != nil || !s.collectValues(s.Backend.Close) {
		s.Backend.Close()
	}
}

// collectValues reads the values of a session that has left the pool and has no client, and calls done afterwards. It
// reports false, and does not call done, if there is nothing to read.
func (s *Session) collectValues(done func()) bool {
	runner := s.m.deps.Runner
	if !s.values.wanted() || s.Lost() != nil || !s.Quiet() || !s.isIdle() || runner.Abandoned() {
		return false
	}
	c := &collector{session: s, done: done}
	c.task = task.New(runner, c)
	if s.Lend(c); !s.readValues() {
		s.TakeBack()
		return false
	}
	s.foreign = true
	s.ResumeRead()
	s.Sync()
	c.timer = runner.AfterFunc(collectWait, func() {
		s.Backend.Close()
		c.Wake()
	})
	return true
}

// collector has a session for the time of collectValues. It implements backend.Client.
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
			s.Backend.Close()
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
func (q *sequences) inSession(s *Session) *sessionValues {
	if v := s.values; v != nil && v.owner == q {
		return v
	}
	return nil
}

// keepLatest precedes a statement that may draw or read a value in s. It clears the session's values if the client has
// later ones elsewhere.
func (q *sequences) keepLatest(s *Session) {
	if v := q.inSession(s); v != nil && (v.at != q.values.clock || v.cleared.failed(s)) {
		s.readValues()
		q.open(s).cleared = ask(s, discardSequencesStatement)
	}
}

// open returns what stands for the client's next draws in s.
func (q *sequences) open(s *Session) *sessionValues {
	if q.inSession(s) == nil {
		q.takeArrived()
		s.values, s.dirty = &sessionValues{owner: q, session: s, at: q.values.tick(), all: q.drawsLate()}, true
		q.pending = append(q.pending, s.values)
	}
	return s.values
}

func (q *sequences) takeArrived() {
	q.pending = slices.DeleteFunc(q.pending, func(v *sessionValues) bool {
		over := v.over()
		if over {
			v.deliver(&q.values)
		}
		return over
	})
}

// gather returns when q.values has all that the client's session on the home shard does not.
func (q *sequences) gather(home *Session) error {
	m := q.c.m
	q.keepLatest(home)
	for end := m.now().Add(m.cfg.QueryWait); ; {
		q.takeArrived()
		at := slices.IndexFunc(q.pending, func(v *sessionValues) bool { return v != home.values })
		if at < 0 {
			return nil
		}
		var err error
		switch v := q.pending[at]; {
		case v.session == home:
			err = home.Await()
		case m.now().After(end):
			v.deliver(&q.values)
			v.owner, q.pending = nil, slices.Delete(q.pending, at, at+1)
		default:
			if v.read.answer == nil && v.session.client == nil {
				m.collectIdle(v.session)
			}
			err = q.c.task.Sleep(valuesPoll)
		}
		if err != nil {
			return err
		}
	}
}

// collectIdle reads the values of a session that a relay or the pool has. If the pool refuses, it is about to give the
// session to another client or to close it, and either reads them too.
func (m *Manager) collectIdle(wanted *Session) {
	if wanted.relay != nil {
		if wanted.readValues() {
			wanted.Sync()
		}
		return
	}
	s, ok := m.Pools.TryAcquire(wanted.Shard(), wanted.User, wanted, nil)
	release := func() {
		if s.Lost() == nil {
			m.Pools.Release(s)
		}
	}
	if ok && (s != wanted || !s.collectValues(release)) {
		release()
	}
}

// elsewhere reports whether the client has values that s lacks.
func (q *sequences) elsewhere(s *Session) bool {
	return !q.values.empty() || slices.ContainsFunc(q.pending, func(v *sessionValues) bool { return v != s.values })
}

// discard forgets the client's values, but for those in except, which is about to discard them itself and may be nil.
func (q *sequences) discard(except *sessionValues) {
	q.values = lastValues{clock: q.values.clock}
	q.pending = slices.DeleteFunc(q.pending, func(v *sessionValues) bool {
		if v != except {
			v.owner = nil
		}
		return v != except
	})
}
