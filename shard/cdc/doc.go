// Package cdc tells what rows were changed on the shards by anybody (psql, migrations, other services), from the write-ahead log of each shard:
// logical decoding by pgoutput, one replication slot per shard, from PostgreSQL 15 on.
//
// Every sidecar runs Followers. One at a time holds a shard's lease, the row of ringside.watcher, and only that one has
// sessions there (term). It reads the slot and hands out the keys of changed rows. Only deletes are ever made of them,
// so a change may be handed out twice and in any order. The others learn how the shard is followed, and claim the lease
// when it is free, with a question that is part of the view's poll (Followers.Probe). The lease saves sessions and
// nothing else: START_REPLICATION admits one reader, which may also be a sidecar of a version that takes no lease.
//
// The package knows no cache, ring or topology. Its caller gives it a function that acts on each change.
//
// # Invariants, on which promise P3 rests for changes made by others
//
//	I1  The log is acknowledged up to a commit only after all that was committed before it and can be seen has been handed out successfully. Who takes
//	    over, after whatever crash, begins there.
//	I2  A change is handed out only when its transaction is visible on that primary. A commit is in the log before it is visible; to delete an entry in
//	    between would let a reader fill it with the old row, and nobody would ever delete that.
//	I3  Where changes may have been missed, a Flush is owed. It is written down on the shard before the cause of it goes away, and struck out
//	    after it was done, so it survives whoever was to do it. First the new slot, then the Flush: what changes after the slot is in the slot.
//	I4  Nothing is skipped because it was not understood: a malformed stream is a lost slot, and a row of a followed table that cannot be named, since
//	    somebody has altered the table, is a Flush of its keyspace.
//
// Changes may have been missed when the slot is gone, or was invalidated, though there was one; when somebody else has
// advanced it (position.go); when the server is another, on another timeline, or
// its log ends before what had been followed; when a table was not in the publication, for instance because it was replaced by one of the same
// name; when the publication, or the table in it, has been made anew or altered since, which the marks in ringside.cdc.keyspaces tell
// (survey.marks). Then entries of that table are flushed twice: at once, and when all transactions have ended that may have changed it before it was
// published. For a shard or a table that is followed for the first time nothing is flushed: what was cached until then has its TTL as the bound.
//
// A change after a quiet time is handed out at once. Under load, the reader gathers changes for up to 20 ms. After a
// TRUNCATE or a migration, the keyspace is flushed instead. After a gap in the log, the whole shard is.
//
// A cached table is not published. Its trigger writes a message to the log, which is handed out as the key of a token.
//
// # Migrations and promotions
//
// The log says nothing of definitions. So the holder of the lease takes a fingerprint of each keyspace's table every
// Config.Check, flushes the keyspaces whose fingerprint is not the one in ringside.fingerprint, and then stores it
// there. The server's timeline is the fingerprint of all keyspaces. None of this needs the log. An open transaction
// that has written to a sharded table by a direct connection delays the flush until it ends.
//
// # Doing no harm (P9)
//
// The stream is never a synchronous standby: see confirm.go. Tables are published without column lists, one in each
// transaction, with short waits for their locks. PostgreSQL refuses to update a published table that has no replica
// identity, or a virtual column in it; such a table is taken out within Config.Check, if a sidecar runs.
//
// The slot is dropped when its shard is removed, when the only sidecars left have no use for it (Config.NoLog, or no
// keyspaces), and on hosts of the DSN that have become standbys. It stays when all sidecars stop.
//
// # Bounds (P6)
//
// A transaction is handed out in pieces while it is read, each row once per piece. At most Config.PendingKeys rows of a
// shard wait, then reading stops, and the server with it. Then the log grows: max_slot_wal_keep_size decides when the
// slot is given up rather than the disk. Beside the pools, the holder of the lease has one session on the shard and a
// replication connection.
// A follower that stops without its machine telling holds the slot for 5 s (senderTimeout).
//
// # Lag
//
// The follower puts a mark into the log every Config.Beat. When it comes by, everything that was visible before it has been handed out; the server's time
// of the mark is written into ringside.cdc. So the lag that the others see is end to end and by one clock (LagSQL). A shard that lags by more than
// Config.LagLimit, or of which that is not known, is degraded; so is one whose follower does not know all keyspaces of this sidecar, as happens
// while a new configuration is rolled out.
//
// Where a shard cannot be followed because of its settings (wal_level, privileges, no free slot) the follower says once what to do, is Off, and asks
// again every Config.OffRetry: the TTL is the bound there. The same holds for a keyspace whose columns are not part of its table's replica identity (of a
// partitioned table: of the identity of each partition), or from whose table others inherit that are no partitions. A table that cannot be published
// because others have locked it is tried again every Config.Check.
//
// # What it does not see
//
// A definition that is changed and changed back between two fingerprints, and the tables behind a view.
package cdc
