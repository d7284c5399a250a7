// Package sqlpool keeps the sessions that the SQL endpoint's clients use on the shards. It runs on the endpoint's event
// loop, and knows nothing of the protocol: a session is whatever Deps.Attach makes of it.
//
// Each shard has one pool, whose pgpool.Claimant competes with those of other loops and sidecars. Within it each user
// has idle sessions and a queue. A pool reports its demand, and follows its grant (balance.go):
//
//   - It opens one session at a time, for a user that has none to share or whose queue has not drained for a while.
//   - At its limit, it replaces the session of one user by one for another.
//   - It closes sessions that are idle for long, old, beyond the grant, without their slot, or from before the
//     shard was down or got another DSN. One that is in use is closed when it is released.
//   - It ends a session that is in use only if that no longer leads to the shard, or the shard is silent
//     (liveness.go).
//   - It renews the sessions of a user whose role the shard has barred or given other defaults (role.go).
//
// A client that has a session may need one on another shard too (borrower.go). The pools keep sessions idle for such
// clients (lender.go), or lend them all in advance (advance.go). They fail one client of a cycle that arises
// nonetheless (deadlock.go).
//
// Such a client gets its next session before newcomers do, and newcomers leave part of each pool free. While sessions
// are scarce, a transaction that is expected to use every shard takes all its sessions first.
//
// While a user has sessions on a shard, each sidecar queries the role there, to notice that it is revoked or has new
// defaults. The sidecar logs in again only after such a change, after a reload of the server's configuration, and while
// new clients arrive.
//
// The SQL port has an event loop for each processor. It uses one more of them for every 16 clients, as long as each
// loop can count on four sessions. The loops share the schema and the memory budget. In all else they treat each other
// like separate sidecars.
//
// # Invariants
//
//   - A session serves one client at a time, and only clients of the user that it has logged in as.
//   - Waiting clients are bounded in number and in time.
//   - While a user's transactions keep to one shard each, they get all sessions, in the order of their arrival.
package sqlpool
