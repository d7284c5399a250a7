package listen

import (
	"crypto/rand"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
)

// A relay is a session that listens for many clients. On the home shard it stands in for their own sessions between
// their transactions (listener.go). A trigger notifies on the shard of its row, so while the schema has code that may
// notify, each other shard has relays too.
//
// A server that restarts disconnects its listeners, by which they know that they may have missed notifications. A relay
// that was interrupted does the same: on the home shard at once, and on another one when it listens again.

// relayPoll is how often the relays follow the topology and the schema, and replace lost sessions.
const relayPoll = time.Second

var errMissedNotifications = sqlerr.Refuse(sqlerr.ConnectionFailure, "Connect again.",
	"terminating connection because notifications of a shard may have been missed")

// Pool has the sessions of the event loop.
type Pool interface {
	// Acquire calls done later, unless withdraw comes first. receive gets what backend.Listener.Receive does.
	Acquire(shard, user string, receive func(wire.Message), done func(*backend.Backend, error)) (withdraw func())
	// HasProcess reports whether one of the sessions has a process id on a shard.
	HasProcess(shard string, pid uint32) bool
}

// Deps is what relays need.
type Deps struct {
	Runner *task.Runner
	Pool   Pool
	// Notifying returns the shards other than the home shard on which code may notify, if that is known at present.
	Notifying func() (shards []string, known bool)
	ResetSQL  string // takes a session's settings back; it ends with a semicolon
	QueryWait time.Duration
}

// Relays are those of one event loop.
type Relays struct {
	deps      Deps
	listeners map[*Listener][]string // their channels, in their encodings
	all       map[relayKey]*relay
	waiting   []func() // for the relays of the other shards to be settled
	polling   bool
}

// New returns Relays without listeners.
func New(deps Deps) *Relays {
	return &Relays{deps: deps, listeners: map[*Listener][]string{}, all: map[relayKey]*relay{}}
}

// Listener returns that of a client which has no channel yet.
func (rs *Relays) Listener(login Login, client Client, t *task.Task) Listener {
	return Listener{Login: login, relays: rs, client: client, task: t}
}

func (rs *Relays) later(fn func()) { rs.deps.Runner.Submit(fn) }

// relayKey tells which clients can share a session.
type relayKey struct{ shard, user, encoding string }

// relay is one session that listens. It implements backend.Client, and is driven by its wake-ups.
type relay struct {
	*Relays
	relayKey
	task task.Task
	out  wire.Output // stays empty

	clients  map[string][]*Listener // by channel
	session  *backend.Backend
	withdraw func()   // ends the wait for a session; nil: it does not wait
	sent     []string // the channels that the session listens to, once it has answered
	missed   bool     // it has been without a session

	// These are set only on the home shard, where clients join and leave by themselves.
	marks    string               // the name of the channel for marks
	marked   map[string]*Listener // by the payload of the mark that they wait for
	lastMark int
	awaiting []*Listener // its next answer
}

func (rs *Relays) newRelay(key relayKey) *relay {
	r := &relay{Relays: rs, relayKey: key, clients: map[string][]*Listener{}}
	r.task = task.New(rs.deps.Runner, r)
	rs.all[key] = r
	return r
}

func (r *relay) onHome() bool { return r.marks != "" }

// hasOtherListener reports whether a relay would serve more than l. For one client it would save no session.
func (rs *Relays) hasOtherListener(l *Listener, key relayKey) bool {
	for other := range rs.listeners {
		if other != l && other.User == key.user && other.encoding == key.encoding && other.only {
			return true
		}
	}
	return false
}

// adopt makes a relay of a client's idle session on the home shard, which listens to channels.
func (rs *Relays) adopt(key relayKey, given Session, channels []string) *relay {
	r := rs.newRelay(key)
	r.marks, r.marked, r.sent = "ringside_"+rand.Text(), map[string]*Listener{}, channels
	given.GiveAway(r.receive)
	s := given.Conn()
	s.TakeBack()
	r.use(s)
	backend.Query(s, "listen "+syntax.Quote(r.marks), backend.Discard)
	return r
}

// listen records a client's channels. It returns when they are heard on every shard that answers.
func (rs *Relays) listen(l *Listener, channels []string) {
	if slices.Equal(rs.listeners[l], channels) {
		return
	}
	rs.listeners[l] = channels
	if len(channels) == 0 {
		delete(rs.listeners, l)
	}
	settled := false
	rs.Follow(func() {
		if settled {
			return
		}
		settled = true
		rs.deps.Runner.Submit(l.task.Wake)
	})
	if len(channels) > 0 && !settled {
		l.task.WaitAtMost(rs.deps.QueryWait, func() bool { return settled || l.task.Gone })
	}
}

// Follow brings the relays in line with the clients, the topology and the schema. It calls done, unless that is nil,
// when each relay listens or has failed.
func (rs *Relays) Follow(done func()) {
	if shards, known := rs.deps.Notifying(); known || len(rs.listeners) == 0 {
		for _, r := range rs.all {
			if !r.onHome() {
				clear(r.clients)
			}
		}
		for _, shard := range shards {
			rs.subscribeAll(shard)
		}
	}
	for _, r := range rs.all {
		switch {
		case r.onHome():
		case len(r.clients) > 0 && r.session == nil && r.withdraw == nil:
			r.withdraw = rs.deps.Pool.Acquire(r.shard, r.user, r.receive, r.acquired)
		default:
			r.update()
		}
	}
	if done != nil {
		rs.waiting = append(rs.waiting, done)
	}
	rs.wakeWaiting()
	if !rs.polling && len(rs.listeners) > 0 {
		rs.polling = true
		rs.deps.Runner.AfterFunc(relayPoll, func() {
			rs.polling = false
			rs.Follow(nil)
		})
	}
}

func (rs *Relays) subscribeAll(shard string) {
	for l, channels := range rs.listeners {
		key := relayKey{shard, l.User, l.client.Encoding()}
		if l.OneShard {
			continue
		}
		r := rs.all[key]
		if r == nil {
			r = rs.newRelay(key)
		}
		r.subscribe(l, channels)
	}
}

func (r *relay) subscribe(l *Listener, channels []string) {
	for _, channel := range channels {
		r.clients[channel] = append(r.clients[channel], l)
	}
}

// unsubscribe copies the lists, since a client may leave while receive goes through one.
func (r *relay) unsubscribe(l *Listener, channels []string) {
	for _, channel := range channels {
		rest := slices.DeleteFunc(slices.Clone(r.clients[channel]), func(other *Listener) bool { return other == l })
		r.clients[channel] = rest
		if len(rest) == 0 {
			delete(r.clients, channel)
		}
	}
}

func (rs *Relays) wakeWaiting() {
	for _, r := range rs.all {
		awaitsFirstSession := r.withdraw != nil && !r.missed
		awaitsAnswer := r.session != nil && r.session.Busy()
		if !r.onHome() && (awaitsFirstSession || awaitsAnswer) {
			return
		}
	}
	waiting := rs.waiting
	rs.waiting = nil
	for _, done := range waiting {
		done()
	}
}

func (r *relay) acquired(s *backend.Backend, err error) {
	r.withdraw = nil
	if err != nil {
		r.missed = true
		r.wakeWaiting()
		return
	}
	r.sent = nil
	r.use(s)
	r.update()
}

// use takes a session, whose last client and whose role may have timeouts that would end it.
func (r *relay) use(s *backend.Backend) {
	r.session = s
	s.Lend(r)
	s.ResumeRead()
	backend.Query(s, r.deps.ResetSQL+"set statement_timeout = 0; set idle_session_timeout = 0; "+
		"set client_encoding to "+syntax.Quote(r.encoding), backend.Discard)
}

// update has the session listen to the clients' channels. It ends a relay that has no client.
func (r *relay) update() {
	if len(r.clients) == 0 {
		r.end()
	}
	if r.session == nil {
		return
	}
	wanted := slices.Sorted(maps.Keys(r.clients))
	sql := commandForEach("listen", without(wanted, r.sent)) + commandForEach("unlisten", without(r.sent, wanted))
	r.sent = wanted
	if sql != "" {
		backend.Query(r.session, sql, backend.Discard)
	}
}

// without returns the channels that are not among others, which are sorted.
func without(channels, others []string) []string {
	return slices.DeleteFunc(slices.Clone(channels), func(channel string) bool {
		_, found := slices.BinarySearch(others, channel)
		return found
	})
}

func commandForEach(command string, channels []string) string {
	var sql strings.Builder
	for _, channel := range channels {
		sql.WriteString(command + " " + syntax.Quote(channel) + ";")
	}
	return sql.String()
}

// await reports whether the session has run what it was sent so far. It blocks the task of l.
func (r *relay) await(l *Listener) bool {
	s := r.session
	sent := s.Next()
	if s.Answering() < sent {
		l.task.WaitAtMost(markWait, func() bool {
			r.awaiting = append(r.awaiting, l)
			return s.Answering() >= sent || l.task.Gone
		})
	}
	return s.Answering() >= sent && r.session == s && !s.Failed() && !l.task.Gone
}

// expectMark returns the payload of a new mark, which the relay will pass to l.
func (r *relay) expectMark(l *Listener) string {
	r.lastMark++
	mark := strconv.Itoa(r.lastMark)
	r.marked[mark] = l
	return mark
}

// Wake follows each answer of the session, and its end.
func (r *relay) Wake() {
	for _, l := range r.awaiting {
		r.later(l.task.Wake)
	}
	r.awaiting = nil
	switch s := r.session; {
	case s == nil:
		return
	case (s.Failed() || s.Lost() != nil) && r.onHome():
		r.end()
		for _, l := range r.members() {
			if l.relayed || l.change != nil {
				r.later(func() { l.client.Disconnect(errMissedNotifications) })
			} else { // it hears its own session
				l.relay = nil
				l.joined = nil
			}
		}
	case s.Busy():
		return
	case s.Failed() || s.Lost() != nil:
		r.close()
		r.missed = true
	case r.missed:
		r.missed = false
		for _, l := range r.members() {
			r.later(func() { l.client.Disconnect(errMissedNotifications) })
		}
	}
	r.wakeWaiting()
}

// members has a client once for each of its channels.
func (r *relay) members() []*Listener {
	return slices.Concat(slices.Collect(maps.Values(r.clients))...)
}

func (r *relay) end() {
	r.close()
	if r.all[r.relayKey] == r {
		delete(r.all, r.relayKey)
	}
}

func (r *relay) close() {
	if r.withdraw != nil {
		r.withdraw()
	}
	if s := r.session; s != nil {
		r.session = nil
		s.TakeBack()
		s.Close()
	}
}

func (r *relay) receive(m wire.Message) {
	if m.Kind() != wire.Notification {
		return
	}
	switch _, channel, payload := decodeNotification(m); {
	case !r.onHome():
		for _, l := range r.clients[string(channel)] {
			l.client.Notify(nil, m)
		}
	case string(channel) != r.marks:
		m = r.withoutPooledSender(m)
		for _, l := range r.clients[string(channel)] {
			if l.relay == r {
				l.Receive(nil, m)
			}
		}
	case r.marked[string(payload)] != nil:
		r.marked[string(payload)].Receive(nil, m)
	}
}

// withoutPooledSender replaces the process id of a pooled session by 0. A client may have had that id from
// pg_backend_pid(), and would ignore another client's notification as its own.
func (r *relay) withoutPooledSender(m wire.Message) wire.Message {
	pid, _, _ := decodeNotification(m)
	if r.deps.Pool.HasProcess(r.shard, pid) {
		return withPID(m, 0)
	}
	return m
}

func (r *relay) Task() *task.Task       { return &r.task }
func (r *relay) Output() *wire.Output   { return &r.out }
func (r *relay) Backlogged() bool       { return false }
func (r *relay) Translates(string) bool { return false }
func (r *relay) StatementVersion() int  { return 0 }
func (r *relay) RevertStatements(int)   {}
