package txn

import (
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/listen"
)

// This file gives package listen its clients and sessions.

func newRelays(m *Manager) *listen.Relays {
	return listen.New(listen.Deps{
		Runner: m.deps.Runner, Pool: relayPool{m}, Notifying: m.notifyingShards,
		ResetSQL: resetSettingsSQL, QueryWait: m.cfg.QueryWait,
	})
}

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

// takeOverChannels has a session from the pool listen in place of the client's relay. If it reports false, the client
// is disconnected.
func (c *Client) takeOverChannels(s *Session) bool {
	s.kept = true
	return c.listening.TakeOver(listeningSession{s})
}

// handOverChannels follows a transaction, and reports whether the session has become a relay. Otherwise s.kept says
// whether the client still needs it.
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

// listeningClient implements listen.Client.
type listeningClient struct{ c *Client }

func (l listeningClient) Disconnect(reason *pgconn.PgError) { l.c.front.Disconnect(reason) }
func (l listeningClient) Encoding() string                  { return l.c.settings.reported[clientEncoding] }

func (l listeningClient) Notify(from *backend.Backend, m wire.Message) {
	var s *Session
	if i := slices.IndexFunc(l.c.held, func(held *Session) bool { return held.Backend == from }); i >= 0 {
		s = l.c.held[i]
	}
	l.c.front.Notify(s, m)
}

// listeningSession implements listen.Session.
type listeningSession struct{ s *Session }

func (l listeningSession) Conn() *backend.Backend { return l.s.Backend }
func (l listeningSession) SetQuiet(quiet bool)    { l.s.quiet = quiet }
func (l listeningSession) ReadLastValues() bool   { return l.s.sequences.ReadValues() }

func (l listeningSession) GiveAway(receive func(wire.Message)) {
	s, c := l.s, l.s.client
	c.held = slices.DeleteFunc(c.held, func(held *Session) bool { return held == s })
	s.client = nil
	s.kept = false
	s.relay = receive
}

// relayPool implements listen.Pool.
type relayPool struct{ m *Manager }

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

func (p relayPool) HasProcess(shard string, pid uint32) bool {
	for s := range p.m.sessions {
		if s.Server.PID == pid && s.Shard() == shard {
			return true
		}
	}
	return false
}
