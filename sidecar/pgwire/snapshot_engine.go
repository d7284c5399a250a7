package pgwire

import (
	"crypto/tls"
	"net"

	"ringside/sidecar/internal/sqlstats"
)

// This file copies the engine's state for a snapshot. All of it runs on the loop.

func (e *engine) totals() sqlstats.Counts {
	c := &e.counts
	return sqlstats.Counts{
		Transactions: c.transactions, Queries: c.queries, Received: c.received, Sent: c.sent,
		TransactionTime: c.transactionTime, QueryTime: c.queryTime, WaitTime: c.waitTime,
		Retries: c.retries, Conflicts: c.conflicts, Unsupported: c.refused, Overloaded: c.overloaded,
		UnknownOutcomes: c.unknownOutcomes, IdleTimeouts: c.idleTimeouts, Cancels: c.cancels,
		PlanHits: c.planHits, PlanMisses: c.planMisses, InvalidatingCommits: c.invalidatingCommits,
		CachedReads: c.cachedReads,
	}
}

// poolStats also returns how many sessions the endpoint may have on all shards together.
func (e *engine) poolStats() (pools []sqlstats.Pool, limit int) {
	type poolKey struct{ shard, user string }
	kept := map[poolKey]int{}
	for be := range e.backends {
		if be.kept && be.lost == nil {
			kept[poolKey{be.shard, be.user}]++
		}
	}
	for i, p := range e.pools.Stats() {
		if i == 0 || p.Shard != pools[i-1].Shard { // the users of a shard share its limit
			limit += p.Limit
		}
		pools = append(pools, sqlstats.Pool{
			Shard: p.Shard, User: p.User, InUse: p.InUse, Kept: kept[poolKey{p.Shard, p.User}], Idle: p.Idle,
			Opening: p.Opening, Waiting: p.Waiting, OldestWait: p.OldestWait, Refusal: p.Refusal,
		})
	}
	return pools, limit
}

// userStats counts the clients by user.
func (e *engine) userStats() map[string]sqlstats.User {
	users := map[string]sqlstats.User{}
	for _, c := range e.clients {
		u := users[c.user]
		u.Name, u.SessionMode = c.user, c.sessionMode
		u.Clients++
		if !c.waitingSince.IsZero() {
			u.Waiting++
		}
		users[c.user] = u
	}
	return users
}

// connections lists the clients and the sessions. It gives each client the listener's address as the local one, which
// saves a system call for each.
func (e *engine) connections(listener net.Addr) (clients, sessions []sqlstats.Connection) {
	clients = make([]sqlstats.Connection, 0, len(e.clients))
	for _, c := range e.clients {
		clients = append(clients, sqlstats.Connection{
			ID: c.id, User: c.user, Remote: c.conn.RemoteAddr(), Local: listener, TLS: c.tls,
			Connected: c.connected, Used: c.requested, WaitingSince: c.waitingSince, Application: c.applicationName(),
		})
	}
	for be := range e.backends {
		if be.lost != nil {
			continue
		}
		conn := be.session.Conn
		s := sqlstats.Connection{
			ID: be.session.PID, User: be.user, Shard: be.shard, Remote: conn.RemoteAddr(), Local: conn.LocalAddr(),
			Connected: be.connected, Used: be.used,
		}
		_, s.TLS = conn.(*tls.Conn)
		if c := be.client; c != nil {
			s.Client, s.Application = new(c.id), c.applicationName()
		}
		sessions = append(sessions, s)
	}
	return clients, sessions
}
