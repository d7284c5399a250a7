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

// A relay is a session that listens for many clients. On the home shard it replaces their own sessions between
// their transactions (listener.go). A trigger notifies on the shard of its row, so while the schema has code that may
// notify, each other shard has relays too.
//
// A server that restarts disconnects its listeners, by which they know that they may have missed notifications. A relay
// that was interrupted does the same: on the home shard at once, and on another one when it listens again.

// relayPoll is how often the relays are adjusted to the topology and the schema, and lost sessions are replaced.
const relayPoll = time.Second

// errMissedNotifications is the error with which a client is disconnected if it may have missed a notification.
var errMissedNotifications = sqlerr.Refuse(sqlerr.ConnectionFailure, "Connect again.",
	"terminating connection because notifications of a shard may have been missed")

// Pool is the event loop's pool of sessions, from which the relays of the other shards take theirs.
type Pool interface {
	// Acquire requests a session of user on shard. It calls done later with the session or an error, unless withdraw is
	// called first. receive then gets the session's notices, notifications and ParameterStatus messages.
	Acquire(shard, user string, receive func(wire.Message), done func(*backend.Backend, error)) (withdraw func())
	// HasProcess reports whether one of the event loop's sessions on shard has the server process id pid.
	HasProcess(shard string, pid uint32) bool
}

// Deps are the parts of the SQL port that the relays use.
type Deps struct {
	// Runner runs the tasks and timers of the event loop.
	Runner *task.Runner
	// Pool supplies the sessions that listen on behalf of many clients on the shards other than the home shard.
	Pool Pool
	// Notifying returns the shards other than the home shard on which triggers or functions may notify. known is false
	// while the sidecar has no current schema to tell that by.
	Notifying func() (shards []string, known bool)
	// ResetSQL is the SQL that resets a session's settings before it starts to listen on behalf of many clients. It
	// ends with a semicolon.
	ResetSQL string
	// QueryWait is the longest that a client waits for the shared sessions on the other shards to listen to its new
	// channels.
	QueryWait time.Duration
}

// Relays holds the listeners and the relays of one event loop.
type Relays struct {
	// deps are the other parts of the sidecar that the shared LISTEN sessions use.
	deps Deps
	// listeners maps each client that has channels to those channels, whose names are in the client's encoding.
	listeners map[*Listener][]string
	// byKey holds every relay, a session that listens for many clients, by its shard, user and encoding.
	byKey map[relayKey]*relay
	// waiting holds the callbacks of Follow, which are called once each shared listening session on the shards other
	// than the home shard listens or has failed.
	waiting []func()
	// polling is true while a timer for the next periodic call of Follow is set.
	polling bool
}

// New returns Relays without listeners.
func New(deps Deps) *Relays {
	return &Relays{deps: deps, listeners: map[*Listener][]string{}, byKey: map[relayKey]*relay{}}
}

// Listener returns the Listener for a client that has no channels yet. t is the client's task.
func (rs *Relays) Listener(login Login, client Client, t *task.Task) Listener {
	return Listener{Login: login, relays: rs, client: client, task: t}
}

// later runs fn on the event loop after the current callback has returned.
func (rs *Relays) later(fn func()) { rs.deps.Runner.Submit(fn) }

// relayKey identifies a relay. Clients can share one only if they agree in all three fields.
type relayKey struct {
	// shard is the shard on which the relay, a session shared by many clients, listens.
	shard string
	// user is the role of the shared listening session and of its clients.
	user string
	// encoding is the client_encoding of the shared listening session and of its clients.
	encoding string
}

// relay is one session that listens for many clients. It implements backend.Client, and acts whenever its session calls
// Wake.
type relay struct {
	// Relays is the event loop's registry of listening clients and shared listening sessions, this one included.
	*Relays
	// relayKey holds the shard, role and encoding of this shared listening session, which its clients have in common.
	relayKey
	// task is the task that backend.Client requires. It runs no code, and only passes the session's wake-ups to Wake.
	task task.Task
	// out is the output buffer that backend.Client requires. It stays empty.
	out wire.Output

	// clients maps each channel to the listeners that are subscribed to it.
	clients map[string][]*Listener
	// session is the session that listens. It is nil until one is acquired, and after it has been lost or closed.
	session *backend.Backend
	// withdraw cancels the relay's request for a session from the pool. It is nil if no request is pending.
	withdraw func()
	// channels lists, sorted, the channels that the session listens to once it has run all that it was sent.
	channels []string
	// missed is true if the relay has lost its session or has failed to get one. Its clients are disconnected when it
	// listens again, since they may have missed notifications. A relay on the home shard ends instead of setting it.
	missed bool

	// markChannel is the name of the relay's private channel for marks, the notifications that fix the point at which a
	// client switches between this shared session and its own. It is empty unless the relay is on the home shard, the
	// only one where clients switch.
	markChannel string
	// marked maps the payload of each expected mark, the notification at which a client switches between this shared
	// session and its own, to the listener that waits for it. It is nil unless the relay is on the home shard.
	marked map[string]*Listener
	// lastMark is the number of the most recent mark, the notification at which a client switches between this shared
	// session and its own. A mark's payload is its number.
	lastMark int
	// awaiting lists the listeners whose tasks are to be woken at the session's next answer.
	awaiting []*Listener
}

// newRelay creates and registers a relay for key, which is to listen on behalf of many clients. It starts with neither
// a session nor clients.
func (rs *Relays) newRelay(key relayKey) *relay {
	r := &relay{Relays: rs, relayKey: key, clients: map[string][]*Listener{}}
	r.task = task.New(rs.deps.Runner, r)
	rs.byKey[key] = r
	return r
}

// onHome reports whether the relay is on the home shard.
func (r *relay) onHome() bool { return r.markChannel != "" }

// hasOtherListener reports whether a client other than l could use the relay for key, a shared listening session. A
// relay for a single client would save no session.
func (rs *Relays) hasOtherListener(l *Listener, key relayKey) bool {
	for other := range rs.listeners {
		if other != l && other.User == key.user && other.encoding == key.encoding && other.listenOnly {
			return true
		}
	}
	return false
}

// adopt turns given, a client's idle session on the home shard, into the relay for key, which listens on behalf of many
// clients. channels are those that the session already listens to.
func (rs *Relays) adopt(key relayKey, given Session, channels []string) *relay {
	r := rs.newRelay(key)
	r.markChannel = "ringside_" + rand.Text()
	r.marked = map[string]*Listener{}
	r.channels = channels
	given.GiveAway(r.receive)
	s := given.Conn()
	s.TakeBack()
	r.use(s)
	backend.Query(s, "listen "+syntax.Quote(r.markChannel), backend.Discard)
	return r
}

// listen records the channels of l. If they have changed, it updates the shared sessions on the shards other than the
// home shard. Unless channels is empty, it then waits until those listen or have failed, for at most Deps.QueryWait.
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

// Follow starts, updates and ends the relays, the sessions that listen for many clients, on the shards other than the
// home shard. It does so to match the clients' channels, the topology and the schema. It calls done, unless that is
// nil, when each of those relays listens or has failed. While there are listeners, it runs again every relayPoll.
func (rs *Relays) Follow(done func()) {
	if shards, known := rs.deps.Notifying(); known || len(rs.listeners) == 0 {
		for _, r := range rs.byKey {
			if !r.onHome() {
				clear(r.clients)
			}
		}
		for _, shard := range shards {
			rs.subscribeAll(shard)
		}
	}
	for _, r := range rs.byKey {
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

// subscribeAll subscribes every listener that may use all shards to its relay, the shared listening session, on shard,
// and creates the relays that are missing.
func (rs *Relays) subscribeAll(shard string) {
	for l, channels := range rs.listeners {
		key := relayKey{shard, l.User, l.client.Encoding()}
		if l.OneShard {
			continue
		}
		r := rs.byKey[key]
		if r == nil {
			r = rs.newRelay(key)
		}
		r.subscribe(l, channels)
	}
}

// subscribe adds l to the clients of each of the channels. The session listens to a new channel only after update.
func (r *relay) subscribe(l *Listener, channels []string) {
	for _, channel := range channels {
		r.clients[channel] = append(r.clients[channel], l)
	}
}

// unsubscribe removes l from the clients of each of the channels. It copies the lists, since a client may leave while
// receive iterates over one.
func (r *relay) unsubscribe(l *Listener, channels []string) {
	for _, channel := range channels {
		rest := slices.DeleteFunc(slices.Clone(r.clients[channel]), func(other *Listener) bool { return other == l })
		r.clients[channel] = rest
		if len(rest) == 0 {
			delete(r.clients, channel)
		}
	}
}

// wakeWaiting calls and clears the callbacks in rs.waiting, unless a relay, which listens for many clients, on a shard
// other than the home shard still waits for its first session or for an answer.
func (rs *Relays) wakeWaiting() {
	for _, r := range rs.byKey {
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

// acquired is the callback of Pool.Acquire. It makes s listen to the clients' channels, or records after err that
// notifications may be missed.
func (r *relay) acquired(s *backend.Backend, err error) {
	r.withdraw = nil
	if err != nil {
		r.missed = true
		r.wakeWaiting()
		return
	}
	r.channels = nil
	r.use(s)
	r.update()
}

// use makes s the relay's session, resets its settings and gives it the relay's encoding. It also turns off the
// timeouts that its last client or its role may have set, which would end it.
func (r *relay) use(s *backend.Backend) {
	r.session = s
	s.Lend(r)
	s.ResumeRead()
	backend.Query(s, r.deps.ResetSQL+"set statement_timeout = 0; set idle_session_timeout = 0; "+
		"set client_encoding to "+syntax.Quote(r.encoding), backend.Discard)
}

// update sends the LISTEN and UNLISTEN commands that make the session listen to exactly the clients' channels. It ends
// a relay that has no client.
func (r *relay) update() {
	if len(r.clients) == 0 {
		r.end()
	}
	if r.session == nil {
		return
	}
	wanted := slices.Sorted(maps.Keys(r.clients))
	sql := commandForEach("listen", without(wanted, r.channels)) + commandForEach("unlisten", without(r.channels, wanted))
	r.channels = wanted
	if sql != "" {
		backend.Query(r.session, sql, backend.Discard)
	}
}

// without returns the channels that are not among others, which must be sorted.
func without(channels, others []string) []string {
	return slices.DeleteFunc(slices.Clone(channels), func(channel string) bool {
		_, found := slices.BinarySearch(others, channel)
		return found
	})
}

// commandForEach returns SQL that runs command, which is "listen" or "unlisten", for each of the channels.
func commandForEach(command string, channels []string) string {
	var sql strings.Builder
	for _, channel := range channels {
		sql.WriteString(command + " " + syntax.Quote(channel) + ";")
	}
	return sql.String()
}

// await suspends the task of l until the relay's session has run all that it was sent so far, for at most markWait. It
// reports whether the session has done so without failing, and the client is still connected.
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

// expectMark returns the payload of a new mark, the notification at which l switches between this shared session and
// its own. The relay passes the mark to l when it arrives.
func (r *relay) expectMark(l *Listener) string {
	r.lastMark++
	mark := strconv.Itoa(r.lastMark)
	r.marked[mark] = l
	return mark
}

// Wake is called after each answer of the session, and when the session ends. It wakes the listeners that wait for an
// answer, and closes a session that has failed. It disconnects the clients that may have missed notifications: on the
// home shard at once, where the relay ends too, and on another shard when the relay listens again.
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
			} else { // The client gets its notifications from its own session, so it has missed none.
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

// members returns the subscribed listeners. Each appears once for each of its channels.
func (r *relay) members() []*Listener {
	return slices.Concat(slices.Collect(maps.Values(r.clients))...)
}

// end closes the relay, and removes it from the event loop's relays.
func (r *relay) end() {
	r.close()
	if r.byKey[r.relayKey] == r {
		delete(r.byKey, r.relayKey)
	}
}

// close withdraws the relay's request for a session, and closes the session that it has. The relay stays registered, so
// Follow can get it another session.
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

// receive passes a notification of the relay's session to the clients of its channel, or one that marks a client's
// switch of sessions to the listener that expects it. It ignores all other messages.
func (r *relay) receive(m wire.Message) {
	if m.Kind() != wire.Notification {
		return
	}
	switch _, channel, payload := decodeNotification(m); {
	case !r.onHome():
		for _, l := range r.clients[string(channel)] {
			l.client.Notify(nil, m)
		}
	case string(channel) != r.markChannel:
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

// withoutPooledSender returns m with the sender's process id replaced by 0, if the sender is a pooled session of this
// event loop. A client may have had that id from pg_backend_pid(), and would ignore another client's notification as
// its own.
func (r *relay) withoutPooledSender(m wire.Message) wire.Message {
	pid, _, _ := decodeNotification(m)
	if r.deps.Pool.HasProcess(r.shard, pid) {
		return withPID(m, 0)
	}
	return m
}

// Task implements backend.Client. It returns the task through which the session wakes the relay.
func (r *relay) Task() *task.Task { return &r.task }

// Output implements backend.Client. It returns a buffer that stays empty, since a relay discards all answers.
func (r *relay) Output() *wire.Output { return &r.out }

// Backlogged implements backend.Client. It is always false, so the session is always read.
func (r *relay) Backlogged() bool { return false }

// Translates implements backend.Client. It is always false, since a relay needs no OIDs translated.
func (r *relay) Translates(string) bool { return false }

// StatementVersion implements backend.Client. It is always 0, since a relay has no prepared statements.
func (r *relay) StatementVersion() int { return 0 }

// RevertStatements implements backend.Client. It does nothing, since a relay has no prepared statements.
func (r *relay) RevertStatements(int) {}
