// Package rowroute decides where the cached copy of a row is and whether it may be served (promise P3).
//
// Every reader of cached rows asks Rule: the event loops for a hit, the row service for a miss, and the verifier. A
// copy may be served when all of this holds:
//
//  1. The row's shard confirmed its view less than view_ttl ago, and has no pending invalidation in the row's vnode.
//     With Rule.ServeUnconfirmed an older confirmation will do, if the current topology keeps the copy where it is
//     and the sidecar does not seem cut off from the shard (Partition).
//  2. The topology of that view's epoch is known here. It governs the shard's rows, even if a later one is current.
//  3. That topology names the copy as the one to read in the view's phase.
//  4. The WAL that the shard wrote before this sidecar's start has been read, and the WAL reader knows the
//     row's keyspace (Backlog).
//
// The shard's fence makes every writer act by the shard's present view, so every writer deletes that copy. A shard
// stays in each phase of a ring change for PhaseHold, so no reader is left with a view whose copies writers have given
// up.
//
// The package also has the result and error types that the row service and its front ends share. It does no I/O and
// reads no clock.
package rowroute
