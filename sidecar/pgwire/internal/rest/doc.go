// Package rest lets a transaction prove once that a shard owns its rows, in place of a check for each statement and a
// guard for each row. That works while the shard is at rest: no part of a move is open on it.
// shard/origin/sql/45-rest.sql has the shard's half.
//
//	Shards  which shards are believed to rest, and under which name; one for each event loop
//	Fence   the name of what a topology gives one shard, and the statements that ask for it
//	Branch  whether one session of a transaction holds the fence
//
// A shard at rest has an object whose name is a digest of the shard keys that it owns. The fence is a Describe of a
// prepared statement that names this object and the view ringside.rest. The server locks the view until the
// transaction ends, and resolves the name again if it has changed. A mover first takes the name away, and then waits
// until no transaction has the lock:
//
//  1. A transaction that locks before the rename commits is waited for.
//  2. One that locks later finds the name gone. The server skips its statement, and the sidecar repeats the batch.
//
// The object is an empty index. The mover holds no lock while it waits, on both shards of the move. So new transactions
// go on, with a check for each statement. Triggers on ringside's own tables do the renaming, and refuse any earlier
// change of owners. So the movers of earlier releases wait too.
//
// The rest begins again a second after the last part of a move, when a sidecar next needs it. A busy sidecar asks every
// 5 s at most. The metric ringside_sql_fenced_statements_total counts the statements that have gone without a check.
//
// A batch that cannot be repeated calls ringside.hold_rest instead, which answers where the Describe would fail. Its
// first statement goes with a check of its own, since the answer is not there yet.
//
// # Invariants
//
//   - A statement goes without its check only behind a fence of the same transaction, whose name is that of the
//     topology by which the shard owns the statement's keys. No promise rests on time, or on what Shards believes.
//   - The fence is used only at READ COMMITTED, so each statement's snapshot is younger than the lock.
//   - A rollback to a savepoint may release the lock, but only with all writes that have relied on it. The branch uses
//     no fence afterwards.
//   - A branch takes the fence before it relies on any key, or never. So the fence covers all that a commit rechecks.
//
// Everything belongs to the event loop.
package rest
