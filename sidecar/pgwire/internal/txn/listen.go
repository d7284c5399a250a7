package txn

import (
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/listen"
)

// This file adapts clients, sessions and the pools to the interfaces of package listen.

// newRelays returns the relays of m's event loop: the sessions that LISTEN for many clients at once.
func newRelays(m *Manager) *listen.Relays {
	return listen.New(listen.Deps{
		Runner: m.deps.Runner, Pool: relayPool{m}, Notifying: m.notifyingShards,
		ResetSQL: resetSettingsSQL, QueryWait: m.cfg.QueryWait,
	})
}

// notifyingShards returns all shards other than the home shard if any code in the schema may send notifications, and
// otherwise none. known is false while the sidecar has no schema.
func (m *Manager) notifyingShards() (shards []string, known bool) {
	t := m.topology()
	schema := m.Schemas.Current(t)
	if schema == nil {
		return nil, false
	}
	for _, other := range t.Shards {
		if schema.Notifies() && other.Name != t.Home() {
			shards = append(shards, other.Name)
		}
	}
	return shards, true
}

// takeOverChannels has s, a session from the pool, listen on the client's channels in place of the shared session that
// listens for many clients. The client keeps s until handOverChannels passes the channels back. A false result means
// that this has failed, and that the client has been disconnected.
func (c *Client) takeOverChannels(s *Session) bool {
	s.kept = true
	return c.listening.TakeOver(listeningSession{s})
}

// handOverChannels passes the client's channels from s to a relay, a shared session that listens for many clients, if
// the client keeps s only to listen. Call it after a transaction. adopted is true if s itself has become the relay, and
// so has left the client. Otherwise s.kept says whether the client still needs s.
func (c *Client) handOverChannels(s *Session) (adopted bool) {
	if !c.listening.MayHandOver() || s.Shard() != c.m.topology().Home() {
		return false
	}
	defer c.task.Restore(c.task.Shield())
	if c.listening.MustRelearn(s.Backend) {
		s.inspect()
	}
	outcome := c.listening.HandOver(listeningSession{s}, s.kept && !c.SessionMode)
	if outcome == listen.Freed {
		s.kept = false
	}
	return outcome == listen.Adopted
}

// listeningClient implements listen.Client, through which package listen reaches a client's connection.
type listeningClient struct {
	// c is the client that gets the notifications of the channels on which it listens.
	c *Client
}

// Disconnect ends the client's connection, with reason as its last message.
func (l listeningClient) Disconnect(reason *pgconn.PgError) { l.c.front.Disconnect(reason) }

// Encoding returns the client's client_encoding as of its last transaction.
func (l listeningClient) Encoding() string { return l.c.settings.reported[clientEncoding] }

// Notify passes the NotificationResponse m on to the client, or queues m until the client's transaction has ended. from
// is the client's session that has received m, or nil if a shared session that listens for many clients has.
func (l listeningClient) Notify(from *backend.Backend, m wire.Message) {
	var s *Session
	if i := slices.IndexFunc(l.c.held, func(held *Session) bool { return held.Backend == from }); i >= 0 {
		s = l.c.held[i]
	}
	l.c.front.Notify(s, m)
}

// listeningSession implements listen.Session, through which package listen uses a client's session on the home shard.
type listeningSession struct {
	// s is the session on the home shard that listens, or is about to listen, on a client's channels.
	s *Session
}

// Conn returns the session's connection to its server.
func (l listeningSession) Conn() *backend.Backend { return l.s.Backend }

// SetQuiet sets whether the session's notices and changes of parameters are kept from the client.
func (l listeningSession) SetQuiet(quiet bool) { l.s.quiet = quiet }

// ReadLastValues asks the session for the client's currval and lastval, if it has any that are still wanted. It does
// not wait, and reports whether it has sent anything.
func (l listeningSession) ReadLastValues() bool { return l.s.sequences.ReadValues() }

// GiveAway takes the session from its client, to make it a relay, a shared session that listens for many clients. From
// then on receive gets the session's notifications and other unsolicited messages.
func (l listeningSession) GiveAway(receive func(wire.Message)) {
	s := l.s
	c := s.client
	c.held = slices.DeleteFunc(c.held, func(held *Session) bool { return held == s })
	s.client = nil
	s.kept = false
	s.relay = receive
}

// relayPool implements listen.Pool, from which package listen takes the sessions for its relays.
type relayPool struct {
	// m is the manager whose pools supply the sessions that LISTEN for many clients.
	m *Manager
}

// Acquire requests a pooled session of user on shard that is to LISTEN for many clients, and later calls done with the
// session or an error. receive then gets the session's unsolicited messages. The returned function withdraws the
// request.
func (p relayPool) Acquire(shard, user string, receive func(wire.Message), done func(*backend.Backend, error)) func() {
	return p.m.Pools.Acquire(shard, user, func(s *Session, err error) {
		if err != nil {
			done(nil, err)
			return
		}
		s.relay = receive
		done(s.Backend, nil)
	})
}

// HasProcess reports whether one of this event loop's sessions is the server process pid on shard.
func (p relayPool) HasProcess(shard string, pid uint32) bool {
	for s := range p.m.sessions {
		if s.Server.PID == pid && s.Shard() == shard {
			return true
		}
	}
	return false
}
