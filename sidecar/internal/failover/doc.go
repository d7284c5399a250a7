// Package failover deals with a shard that may have lost the end of its WAL, by a failover, a crash or a restore.
// Sequences keeps the home shard from giving ids again, committed or not. Monitor records new timelines, so that
// `ringside status` can report them. shard/origin/sql/44-failover.sql has their tables.
//
// Neither acts in a cluster of one shard, which loses its rows and their ids together.
//
// # Ids
//
// nextval logs a sequence only once in 32 values. So a home shard that crashes could give an id again that another
// shard has already stored. If the home shard has unflushed WAL or a synchronous standby, the transaction that
// allocates ids therefore emits an empty logical message with the prefix ringside_ids. That makes its commit wait for
// both. Two-phase commits use the prefix ringside_durable in the same way. Other readers of the WAL can ignore these
// messages.
//
// After a recovery, Sequences raises each sequence above all ids and marks, plus a margin (raise.go). Before a sidecar
// hands out an id that is more than half a margin beyond its last mark, it records a new mark on the other shards
// (marks.go). Marks are stored by the sequence's name. An id is ignored if it is more than halfway to the sequence's
// end, or to the range of another shard's copy of the sequence.
//
// A clean restart looks like the restore of a cleanly stopped copy. So sidecars then compare the sequences with the
// other shards (cleanstart.go). They leave out the sequences that their role may not use, and the tables that take long
// to scan.
//
// # Timelines
//
// The status shows the problem shard_lost_wal if a running sidecar had seen WAL that the new primary lacks. Any other
// new timeline gives the warning shard_new_timeline for a day, since polls can miss a short lag.
package failover
