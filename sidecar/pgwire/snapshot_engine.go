package pgwire

import (
	"crypto/tls"
	"maps"
	"net"
	"slices"

	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/topology"
)

// This file copies an engine's state for a snapshot, on its loop.

// poolStats returns the state of the engine's pool for each shard and user. limits has the number of sessions that the
// SQL port may have on each shard, by the shard's name.
func (e *engine) poolStats() (pools []sqlstats.Pool, limits map[string]int) {
	type poolKey struct{ shard, user string }
	kept := map[poolKey]int{}
	for session := range e.txns.Sessions {
		if session.Kept() && session.Lost() == nil {
			kept[poolKey{session.Shard(), session.User}]++
		}
	}
	limits = map[string]int{}
	for _, p := range e.txns.Pools.Stats() {
		limits[p.Shard] = p.Limit
		pools = append(pools, sqlstats.Pool{
			Shard: p.Shard, User: p.User, InUse: p.InUse, Kept: kept[poolKey{p.Shard, p.User}], Idle: p.Idle,
			Opening: p.Opening, Waiting: p.Waiting, OldestWait: p.OldestWait, Refusal: p.Refusal, Fails: p.Fails,
		})
	}
	return pools, limits
}

// userStats returns, for each user, how many clients the engine has, and how many of those wait for a session.
func (e *engine) userStats() []sqlstats.User {
	users := map[string]sqlstats.User{}
	for _, c := range e.clients {
		u := users[c.User]
		u.Name = c.User
		u.SessionMode = c.SessionMode
		u.Clients++
		if !c.WaitingSince.IsZero() {
			u.Waiting++
		}
		users[c.User] = u
	}
	return slices.Collect(maps.Values(users))
}

// connections lists the engine's clients, and its open sessions on shards. It gives each client the listener's address
// as the local one, which saves a system call for each.
func (e *engine) connections(listener net.Addr) (clients, sessions []sqlstats.Connection) {
	clients = make([]sqlstats.Connection, 0, len(e.clients))
	for _, c := range e.clients {
		clients = append(clients, sqlstats.Connection{
			ID: c.ID, User: c.User, Remote: c.conn.RemoteAddr(), Local: listener, TLS: c.tls,
			Connected: c.connected, Used: c.requested, WaitingSince: c.WaitingSince, Application: c.ApplicationName(),
		})
	}
	for session := range e.txns.Sessions {
		if session.Lost() != nil {
			continue
		}
		conn := session.Server.Conn
		s := sqlstats.Connection{
			ID: session.Server.PID, User: session.User, Shard: session.Shard(),
			Remote: conn.RemoteAddr(), Local: conn.LocalAddr(), Connected: session.Connected, Used: session.Used,
		}
		_, s.TLS = conn.(*tls.Conn)
		if c := session.Client(); c != nil {
			s.Client = new(c.ID)
			s.Application = c.ApplicationName()
		}
		sessions = append(sessions, s)
	}
	return clients, sessions
}

// nonLocalPolicies lists the row security policies that need rows of other shards. Statements are refused because of
// them, or will be when rows have moved. The list is empty if t has one shard, or the sidecar has no schema yet.
func (all *engines) nonLocalPolicies(t *topology.Topology) (found []sqlstats.Policy) {
	if schema := all.schemas.Current(t); schema != nil && len(t.Shards) > 1 {
		for _, p := range schema.Policies() {
			found = append(found, sqlstats.Policy{Name: p.Schema + "." + p.Table + "/" + p.Name, Fault: p.String()})
		}
	}
	return found
}
