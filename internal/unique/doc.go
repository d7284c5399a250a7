// Package unique makes unique and exclusion constraints hold in the whole cluster, for both front ends. It stores
// nothing, and adds no phase to a commit. The functions that it calls on the shards are in shard/origin/sql/6*.sql.
//
// # The protocol
//
//  1. The writer runs its statement. A trigger notes the rows that get new values in an index without the shard key.
//  2. The sidecar takes those rows, in the same round trip.
//  3. It probes all other shards at once. Each inserts the rows in a subtransaction that it rolls back, so its own
//     indexes compare them, also with rows that are not committed, prepared, or younger than the snapshot.
//  4. Only then is the writer's statement answered.
//
// The write comes first. Otherwise:
//
//  1. A probes s2, and B probes s1. Both pass.
//  2. A writes the value on s1, and B on s2.
//
// With the write first, at least one of them meets the other's row. If both do, the writer on the later shard yields:
// it undoes its statement, waits, and retries it. A probe waits for no lock, but is retried, so that no waiter keeps
// a session of the sidecar's pool.
//
// Most tables need no query of the system catalogs for these steps, and their trial insert is prepared
// (65-uniqueusual.sql).
//
// A trial insert does not check a deferrable constraint. Such rows are looked up by a query instead, and again before
// the commit. From then on the writer holds a shared lock on its shard, for which the other writers' probes wait.
//
// # Cost
//
// A probe is one round trip, and leaves a dead row on each other shard. A statement in autocommit then also needs a
// round trip for its commit. A probe costs several times more than the prepared trial insert in these cases:
//
//   - The table is partitioned, or has a deferrable constraint, a rule, or a BEFORE trigger for INSERT.
//   - The writer's transaction has already written or locked on the probed shard.
//
// An INSERT with ON CONFLICT first asks all shards where the conflict is, and sends its row there. A client that gives
// a serial column a new highest id pays one more round trip. If it keeps doing so, that falls to one for 1,024 ids.
//
// # Invariants
//
//   - All calls of one check go by one map, and each shard confirms afterwards that it serves its share of that map.
//     Rows outside a share are copies of a move, and are passed over.
//   - A shard on which the writer's transaction has written is probed in that transaction, which sees its deletes.
//   - A value that a sidecar has allocated needs no probe only while it is above all that the column has had (ids.go).
//   - No probe is left out because it cannot be made, as for lack of a right. The write is refused instead, unless one
//     shard owns all rows (66-uniquerefusal.sql).
package unique
