// Package origin is the sharded PostgreSQL fleet that owns the rows: loads, fenced writes, and the word of each
// shard about its view. Its sessions come from one pgpool.Pool per server.
//
// Promises (docs/design/architecture.md) it keeps:
//
//   - P3: every load and write learns the shard's view in the same statement or transaction, and a poller asks for it more often
//     than every ViewTTL/2. A Confirmation counts from when the shard was asked. A replica answers a load only when it has replayed all that the
//     primary had written after the load was called.
//   - P4: a write passes the fence (fenceSQL, ringside.fence) in its own transaction. A refusal writes nothing. A lost COMMIT is reported as unknown, never as
//     failed.
//   - P6: sessions of all sidecars together never exceed a shard's budget, nor those of one its limit; requests that wait are bounded in number and in time, and what is over
//     the bound, or would wait in vain, is refused before anything is sent.
//   - P7: a shard that could not be asked is a *shard.DownError, never an absent row. Neither is a row that row security may
//     hide. What will not pass by waiting is a *shard.BadRowError (badrow.go).
//
// Invariants:
//
//   - A caller's cancelled context ends its waiting in the queue and nothing else. What is sent to a shard runs under the server's
//     own time limit, since a cancelled statement costs the connection just when connections are scarce.
//   - The advisory locks come first, the ownership is read afterwards in a statement of its own: in one statement the snapshot
//     would be older than the lock and still show the former owner.
//   - A write checks what it assumes of its table, and judges its result, inside its own statement (builder.go). So it is
//     committed only if it has done what its caller is told.
//   - Keyspaces on one table invalidate each other, or are neither cached nor written (family.go).
//   - Only the view poller declares a shard down, and only because it cannot connect, is refused, or finds the database of another
//     shard or cluster. Waiting too long in our own queue
//     is saturation and never counts as down.
//   - With GuardOwner, a session takes no seat before it has looked at the shard's copy of the topology. One that found
//     the database blank looks again before each use.
//
// Install puts the schema ringside on a shard. Its tables and the fence are in schema.sql, moves.sql and summary.sql,
// which lock what requests use. The guard of sharded tables is in sql/, which is run on a shard in use at each upgrade.
//
// The package knows nothing of caches, of the ring or of topologies: a view is a number to it and a topology a string
// of bytes.
//
// # Loads and writes
//
// The shard looks each key up in the keyspace's unique index, however small the table is. The planner chooses the scan
// only if that index has another collation than its column, or if the table has children by INHERITS.
//
// Every load, write and poll checks pg_is_in_recovery(), because a proxy can put a standby behind an open session.
// After a broken session, a load is retried once. A write is retried only if it cannot have committed. Each write sets
// its own timeouts, in case a pooler has dropped those of the session.
//
// A change of the view or a cut-over queues for the view's lock only briefly at a time. The reason is that a write
// which waits for a row holds that lock, and the SQL transaction that has the row may itself be waiting for the change.
// So while the lock is contended, writes wait for rows in short attempts, and release the lock in between.
//
// # Triggers
//
// docs/design/internals.md lists the triggers. The rows of one statement share their notices. The ids of the tokens of
// values contain a hash of the value. The triggers' functions have the names of the key columns in their text, so that
// no query is planned for a row. ringside replaces that text when it adds a trigger, without locking a table.
//
// Before COMMIT, the shard checks that the report triggers still work. Each session keeps the answer until a table's
// definition changes, so the check does not grow with the number of keyspaces.
//
// With the deferred guard, an open transaction seldom holds up a cut-over. If its rows move, it cannot commit, and the
// source deletes them when it has ended.
package origin
