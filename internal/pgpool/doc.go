// Package pgpool sets up every PostgreSQL connection of a sidecar (Configure), and pools the sessions of one server
// within a connection budget that all sidecars share (Pool). It knows no rows, tables, views or keyspaces.
//
// # Use
//
//	session, err := pool.Acquire(ctx, pgpool.Request)
//	if err != nil {
//		return err
//	}
//	defer session.Release()
//
// The pool puts no deadline on a session that is held. A caller that must know whether it will be served before it
// starts other work calls Pool.Admit first and Permit.Acquire later.
//
// # From a request to a session
//
//  1. Admission (admission.go) grants as many permits as this sidecar may have sessions. Other callers wait in a
//     bounded queue or are shed, depending on their Class.
//  2. The holder of a permit takes an idle session. If there is none, growth (growth.go) has admitted it to open one,
//     which it does for one caller at a time and only after a wait.
//  3. A new connection first takes a permit of the cluster-wide connect semaphore (connect.go), which bounds the
//     sessions that are still being opened.
//  4. The new session takes a slot (slot.go), an advisory lock on the server that it holds for life, and returns the
//     connect permit. If no slot is free, the session is closed and the caller goes back to the head of the queue.
//
// The owner of a pool runs one goroutine that probes the server through a Monitor.
//
// # Sharing the budget
//
// Gossip sets each sidecar's share of the sessions for rows. A sidecar with no session signals that it needs a slot,
// and the others release one. A pool opens one session at a time, so that a brief delay does not start dozens of
// backends. For the same reason, statements on rows end by the server's timeouts, not by cancel requests. Requests are
// admitted in the order of their arrival, and one that would not be served in time is refused at once.
//
// A session that is still connecting has no slot yet, so part of the budget is reserved for the connect permits. They
// are advisory locks in ringside's catalog. They expire through idle_session_timeout, so a paused sidecar cannot lock
// the others out. The server's timeouts also end that sidecar's own idle transactions. While the catalog is
// unreachable, connections open without permits.
//
// A sidecar that follows relayed polls closes its last session after 5 s without use.
//
// # Sessions of SQL clients
//
// SQL clients bring their own role and settings, and keep a session for as long as they like. So their sessions are a
// class of their own (Clients). They pass steps 3 and 4 too (clientlogin.go), but never enter the pool, and can take
// only the slots that are not reserved for pools (fleet.go). A sidecar opens them as its clients need them (Claimant).
// One that finds no slot free waits on the server, and signals how many sessions its sidecar has (demand.go). The
// probes of the others see that (arbiter.go), and those that have more yield (claim.go). A few sidecars also look for a
// frozen one, whose clients' transactions they end (reaper.go), and for a vanished one, whose sessions they end
// (stranded.go, orphans.go). A sidecar ends its own sessions if their connections have died unnoticed by the server
// (deadpath.go).
//
// No sidecar reads what the others hold. Busy sidecars converge on equal shares like this:
//
//  1. A new session that finds no slot free waits on the server.
//  2. Meanwhile it holds two advisory locks: a flag, and its level, which is the number of sessions that its sidecar
//     has.
//  3. Each poll tests the flag. A sidecar that sees it closes its spare sessions, or half of what it has above that
//     level, as its clients release them.
//
// The sessions of SQL clients have no tcp_user_timeout, because that would end slow readers too. That is why other
// sidecars must end the busy sessions of a vanished machine. When the network loses the connection of a poll, the
// sidecar stops reusing its sessions on that shard. It ends those that the server keeps by pg_terminate_backend.
//
// A standby has a Pool of its own, with a class for clients too. Those of a primary find it as a Replica.
//
// # More sidecars than slots
//
// Sidecars then take turns, and idle sessions stay only in the first slots (rest.go). So under a light load the other
// slots are free, and a request costs a new connection instead of a wait.
//
// A sidecar that has neither a session nor a relayed answer then polls rarely. It serves no cached row whose
// confirmation has expired, whatever when_shard_unreachable says.
//
// # Settings and poolers
//
// A new connection first asks the server for its process and its defaults (handshake.go). If that process is not the
// one that the connection was told, there is a proxy, and a second connection shows whether it shares sessions between
// clients (pooler.go). A session of one's own gets its settings once (settings.go), and takes a slot. A shared one
// gets no state at all: a translator (translate.go) applies the settings to each transaction and keeps the prepared
// statements, and steps 3 and 4 are left out, because the pooler is the budget.
//
// # Invariants
//
// These keep promise P6.
//
//   - The sessions of all sidecars together stay within the budget, because the server arbitrates the slots. The
//     exceptions are a transaction pooler in front of the server, the second connection to a proxy, and a moment of
//     overshoot after the budget is lowered, while the process of a closed client session exits, or while the connect
//     semaphore is unavailable (backoff.go).
//   - The sessions of one pool stay within its limit: a permit is returned only when its session is idle again or gone.
//   - Client sessions leave the reserved slots to the pools, and can always have half of all. No session is ended for
//     another sidecar while a client uses it.
//   - No session stays that has one of the server's last three connections, unless it has the first or the last slot.
//   - What a sidecar sends and reads with each probe does not depend on the number of sidecars.
//   - Waiting requests are bounded in number and in time. A request that is shed has sent nothing.
//   - Cancelling a caller's context ends its wait in the queue and nothing else. Cancelling a connection attempt or a
//     statement would cost a connection just when connections are scarce.
package pgpool
