package txn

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
// their transactions (listening.go). A trigger notifies on the shard of its row, so while the schema has code that may
// notify, each other shard has relays too.
//
// A server that restarts disconnects its listeners, by which they know that they may have missed notifications. A relay
// that was interrupted does the same: on the home shard at once, and on another one when it listens again.

// relayPoll is how often the relays follow the topology and the schema, and replace lost sessions.
const relayPoll = time.Second

var errMissedNotifications = sqlerr.Refuse(sqlerr.ConnectionFailure, "Connect again.",
	"terminating connection because notifications of a shard may have been missed")

// relays are those of one event loop.
type relays struct {
	m         *Manager
	listeners map[*Client][]string // their channels, in their encodings
	all       map[relayKey]*relay
	waiting   []func() // for the relays of the other shards to be settled
	polling   bool
}

// relayKey tells which clients can share a session.
type relayKey struct{ shard, user, encoding string }

// relay is one session that listens. It implements backend.Client, and is driven by its wake-ups.
type relay struct {
	*relays
	relayKey
	task task.Task
	out  wire.Output // stays empty

	clients  map[string][]*Client // by channel
	session  *Session
	withdraw func()   // ends the wait for a session; nil: it does not wait
	sent     []string // the channels that the session listens to, once it has answered
	missed   bool     // it has been without a session

	// These are set only on the home shard, where clients join and leave by themselves.
	marks    string             // the name of the channel for marks
	marked   map[string]*Client // by the payload of the mark that they wait for
	lastMark int
	awaiting []*Client // its next answer
}

func (rs *relays) newRelay(key relayKey) *relay {
	r := &relay{relays: rs, relayKey: key, clients: map[string][]*Client{}}
	r.task, rs.all[key] = task.New(rs.m.deps.Runner, r), r
	return r
}

func (r *relay) onHome() bool { return r.marks != "" }

// hasOtherListener reports whether a relay would serve more than c. For one client it would save no session.
func (rs *relays) hasOtherListener(c *Client, key relayKey) bool {
	for other := range rs.listeners {
		if l := &other.listening; other != c && other.User == key.user && l.encoding == key.encoding && l.only {
			return true
		}
	}
	return false
}

// adopt makes a relay of a client's idle session on the home shard, which listens to channels.
func (rs *relays) adopt(key relayKey, s *Session, channels []string) *relay {
	r := rs.newRelay(key)
	r.marks, r.marked, r.sent = "ringside_"+rand.Text(), map[string]*Client{}, channels
	s.client, s.kept = nil, false
	s.TakeBack()
	r.use(s)
	backend.Query(s.Backend, "listen "+syntax.Quote(r.marks), backend.Discard)
	return r
}

// listen records a client's channels. It returns when they are heard on every shard that answers.
func (rs *relays) listen(c *Client, channels []string) {
	if slices.Equal(rs.listeners[c], channels) {
		return
	}
	if rs.listeners[c] = channels; len(channels) == 0 {
		delete(rs.listeners, c)
	}
	settled := false
	rs.follow(func() {
		if settled {
			return
		}
		settled = true
		rs.m.deps.Runner.Submit(c.task.Wake)
	})
	if len(channels) > 0 && !settled {
		c.task.WaitAtMost(rs.m.cfg.QueryWait, func() bool { return settled || c.task.Gone })
	}
}

// follow brings the relays in line with the clients, the topology and the schema. It calls done, unless that is nil,
// when each relay listens or has failed.
func (rs *relays) follow(done func()) {
	t := rs.m.topology()
	if schema := rs.m.Schemas.Current(t); schema != nil || len(rs.listeners) == 0 {
		for _, r := range rs.all {
			if !r.onHome() {
				clear(r.clients)
			}
		}
		for _, shard := range t.Shards {
			if len(rs.listeners) > 0 && schema.Notifies() && shard.Name != t.Home() {
				rs.subscribeAll(shard.Name)
			}
		}
	}
	for _, r := range rs.all {
		switch {
		case r.onHome():
		case len(r.clients) > 0 && r.session == nil && r.withdraw == nil:
			r.withdraw = rs.m.Pools.Acquire(r.shard, r.user, r.acquired)
		default:
			r.update()
		}
	}
	if done != nil {
		rs.waiting = append(rs.waiting, done)
	}
	if rs.wakeWaiting(); !rs.polling && len(rs.listeners) > 0 && len(t.Shards) > 0 {
		rs.polling = true
		rs.m.deps.Runner.AfterFunc(relayPoll, func() {
			rs.polling = false
			rs.follow(nil)
		})
	}
}

func (rs *relays) subscribeAll(shard string) {
	for c, channels := range rs.listeners {
		key := relayKey{shard, c.User, c.settings.reported["client_encoding"]}
		if c.Shard != "" { // it has asked for one shard
			continue
		}
		r := rs.all[key]
		if r == nil {
			r = rs.newRelay(key)
		}
		r.subscribe(c, channels)
	}
}

func (r *relay) subscribe(c *Client, channels []string) {
	for _, channel := range channels {
		r.clients[channel] = append(r.clients[channel], c)
	}
}

// unsubscribe copies the lists, since a client may leave while receive goes through one.
func (r *relay) unsubscribe(c *Client, channels []string) {
	for _, channel := range channels {
		rest := slices.DeleteFunc(slices.Clone(r.clients[channel]), func(other *Client) bool { return other == c })
		if r.clients[channel] = rest; len(rest) == 0 {
			delete(r.clients, channel)
		}
	}
}

func (rs *relays) wakeWaiting() {
	for _, r := range rs.all {
		if !r.onHome() && (r.withdraw != nil && !r.missed || r.session != nil && r.session.Busy()) {
			return
		}
	}
	waiting := rs.waiting
	rs.waiting = nil
	for _, done := range waiting {
		done()
	}
}

func (r *relay) acquired(s *Session, err error) {
	if r.withdraw = nil; err != nil {
		r.missed = true
		r.wakeWaiting()
		return
	}
	r.sent = nil
	r.use(s)
	r.update()
}

// use takes a session, whose last client and whose role may have timeouts that would end it.
func (r *relay) use(s *Session) {
	r.session, s.relay = s, r
	s.Lend(r)
	s.ResumeRead()
	backend.Query(s.Backend, resetSettingsSQL+"set statement_timeout = 0; set idle_session_timeout = 0; "+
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
	if r.sent = wanted; sql != "" {
		backend.Query(r.session.Backend, sql, backend.Discard)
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

// await reports whether the session has run what it was sent so far. It blocks the task of c.
func (r *relay) await(c *Client) bool {
	s := r.session
	sent := s.Next()
	if s.Answering() < sent {
		c.task.WaitAtMost(markWait, func() bool {
			r.awaiting = append(r.awaiting, c)
			return s.Answering() >= sent || c.task.Gone
		})
	}
	return s.Answering() >= sent && r.session == s && !s.Failed() && !c.task.Gone
}

// expectMark returns the payload of a new mark, which the relay will pass to c.
func (r *relay) expectMark(c *Client) string {
	r.lastMark++
	mark := strconv.Itoa(r.lastMark)
	r.marked[mark] = c
	return mark
}

// Wake follows each answer of the session, and its end.
func (r *relay) Wake() {
	for _, c := range r.awaiting {
		r.m.later(c.task.Wake)
	}
	r.awaiting = nil
	switch s := r.session; {
	case s == nil:
		return
	case (s.Failed() || s.Lost() != nil) && r.onHome():
		r.end()
		for _, c := range r.members() {
			if l := &c.listening; l.relayed || l.change != nil {
				r.m.later(func() { c.front.Disconnect(errMissedNotifications) })
			} else { // it hears its own session
				l.relay, l.joined = nil, nil
			}
		}
	case s.Busy():
		return
	case s.Failed() || s.Lost() != nil:
		r.close()
		r.missed = true
	case r.missed:
		r.missed = false
		for _, c := range r.members() {
			r.m.later(func() { c.front.Disconnect(errMissedNotifications) })
		}
	}
	r.wakeWaiting()
}

// members has a client once for each of its channels.
func (r *relay) members() []*Client { return slices.Concat(slices.Collect(maps.Values(r.clients))...) }

func (r *relay) end() {
	if r.close(); r.all[r.relayKey] == r {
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
		for _, c := range r.clients[string(channel)] {
			c.front.Notify(nil, m)
		}
	case string(channel) != r.marks:
		m = r.withoutPooledSender(m)
		for _, c := range r.clients[string(channel)] {
			if c.listening.relay == r {
				c.listening.receive(nil, m)
			}
		}
	case r.marked[string(payload)] != nil:
		r.marked[string(payload)].listening.receive(nil, m)
	}
}

// withoutPooledSender replaces the process id of a pooled session by 0. A client may have had that id from
// pg_backend_pid(), and would ignore another client's notification as its own.
func (r *relay) withoutPooledSender(m wire.Message) wire.Message {
	pid, _, _ := decodeNotification(m)
	for s := range r.m.sessions {
		if s.Server.PID == pid && s.Shard() == r.shard {
			return withPID(m, 0)
		}
	}
	return m
}

func (r *relay) Task() *task.Task       { return &r.task }
func (r *relay) Output() *wire.Output   { return &r.out }
func (r *relay) Backlogged() bool       { return false }
func (r *relay) Translates(string) bool { return false }
func (r *relay) StatementVersion() int  { return 0 }
func (r *relay) RevertStatements(int)   {}
