package txn

import (
	"maps"
	"slices"
	"strings"
	"time"

	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/task"
)

// A client listens in its own session on the home shard. But a trigger notifies on the shard of its row. So while the
// schema has code that may notify, one session on each other shard listens to the channels of the sidecar's clients.
//
// A server that restarts disconnects its listeners, by which they know that they may have missed notifications. A relay
// that was interrupted does the same, once it listens again.

// relayPoll is how often the relays follow the topology and the schema, and replace lost sessions.
const relayPoll = time.Second

var errMissedNotifications = sqlerr.Refuse(sqlerr.ConnectionFailure, "Connect again.",
	"terminating connection because notifications of a shard may have been missed")

// relays are those of one sidecar.
type relays struct {
	m         *Manager
	listeners map[*Client][]string // their channels, in their encodings
	all       map[relayKey]*relay
	waiting   []func() // for all relays to be settled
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
			clear(r.clients)
		}
		for _, shard := range t.Shards {
			if len(rs.listeners) > 0 && schema.Notifies() && shard.Name != t.Home() {
				rs.subscribe(shard.Name)
			}
		}
	}
	for key, r := range rs.all {
		if len(r.clients) == 0 {
			r.close()
			delete(rs.all, key)
		} else if r.session == nil && r.withdraw == nil {
			r.withdraw = rs.m.Pools.Acquire(r.shard, r.user, r.acquired)
		} else {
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

func (rs *relays) subscribe(shard string) {
	for c, channels := range rs.listeners {
		key := relayKey{shard, c.User, c.settings.reported["client_encoding"]}
		if c.Shard != "" { // it has asked for one shard
			continue
		}
		r := rs.all[key]
		if r == nil {
			r = &relay{relays: rs, relayKey: key, clients: map[string][]*Client{}}
			r.task, rs.all[key] = task.New(rs.m.deps.Runner, r), r
		}
		for _, channel := range channels {
			r.clients[channel] = append(r.clients[channel], c)
		}
	}
}

func (rs *relays) wakeWaiting() {
	for _, r := range rs.all {
		if r.withdraw != nil && !r.missed || r.session != nil && r.session.Busy() {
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
	r.session, r.sent, s.relay = s, nil, r
	s.Lend(r)
	s.ResumeRead()
	backend.Query(s.Backend, "set client_encoding to "+syntax.Quote(r.encoding), backend.Discard)
	r.update()
}

// update has the session listen to the clients' channels.
func (r *relay) update() {
	if r.session == nil {
		return
	}
	wanted := slices.Sorted(maps.Keys(r.clients))
	var sql strings.Builder
	for command, channels := range map[string][2][]string{"listen ": {wanted, r.sent}, "unlisten ": {r.sent, wanted}} {
		for _, channel := range channels[0] {
			if _, both := slices.BinarySearch(channels[1], channel); !both {
				sql.WriteString(command + syntax.Quote(channel) + ";")
			}
		}
	}
	if r.sent = wanted; sql.Len() > 0 {
		backend.Query(r.session.Backend, sql.String(), backend.Discard)
	}
}

// Wake follows each answer of the session, and its end.
func (r *relay) Wake() {
	switch s := r.session; {
	case s == nil || s.Busy():
		return
	case s.Failed() || s.Lost() != nil:
		r.close()
		r.missed = true
	case r.missed:
		r.missed = false
		for _, c := range slices.Concat(slices.Collect(maps.Values(r.clients))...) {
			r.m.deps.Runner.Submit(func() { c.front.Disconnect(errMissedNotifications) })
		}
	}
	r.wakeWaiting()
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
	if body := m.Body(); m.Kind() == wire.Notification {
		body.Uint32()
		for _, c := range r.clients[string(body.Text())] {
			c.front.Notify(nil, m)
		}
	}
}

func (r *relay) Task() *task.Task       { return &r.task }
func (r *relay) Output() *wire.Output   { return &r.out }
func (r *relay) Backlogged() bool       { return false }
func (r *relay) Translates(string) bool { return false }
func (r *relay) StatementVersion() int  { return 0 }
func (r *relay) RevertStatements(int)   {}
