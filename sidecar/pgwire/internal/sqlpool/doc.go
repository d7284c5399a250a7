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
// # Invariants
//
//   - A session serves one client at a time, and only clients of the user that it has logged in as.
//   - Waiting clients are bounded in number and in time.
//   - While a user's transactions keep to one shard each, they get all sessions, in the order of their arrival.
package sqlpool
