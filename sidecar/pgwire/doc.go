// Package pgwire is the PostgreSQL front end: it pools sessions, routes statements, and commits them so that no cached
// row is left stale. docs/guides/sql.md says what clients see.
//
// # Structure
//
// Server accepts a connection, and a goroutine logs it in (internal/login). From then on the engine serves it, on one
// event loop:
//
//	client --- worker --- transaction --- backend --- shard
//
// A client holds what lasts between batches: settings and prepared statements. While it has something to do it borrows
// a worker, a coroutine that reads its messages in order and is written as if it could block. The worker sends to a
// backend without waiting. The backend queues the replies that it is owed, and relays, collects or discards each one
// (replies.go). So a pipeline stays a pipeline, and the engine's own statements travel in it.
//
// # A statement
//
//  1. planner.go scans it, and takes its plan from the cache or has it parsed off the loop.
//  2. route.go and place.go decide on its shard. attach.go gets a session there, and replays the BEGIN, SET and
//     SAVEPOINT that were held back.
//  3. The statement is sent as the client wrote it: behind BEGIN if it may write, and behind an ownership check
//     (ownership.go).
//  4. commit.go has the shard fence the transaction, and commits between poison and clean.
//  5. state.go asks the session what the transaction has left in it. The session goes back to the pool unless the
//     client has state there.
//
// A SELECT by the key of a keyspace with sql_reads: cached may end after step 1, without a session (cached.go).
//
// A transaction that needs a further shard takes a session there too (sessions.go). A statement that needs several at
// once is an execution (execution.go): its method sends requests of its own, and reads their answers through cursors.
//
// # Invariants
//
//   - P3: CommandComplete and ReadyForQuery of a commit leave only after the changed rows' copies are deleted.
//   - P4, P10: a statement on a sharded table runs behind a check that its shard owns its keys, unless the client has
//     named the shard. One that is scattered has the check inside, and counts each row on one shard (share.go).
//   - A statement is answered from the cache only if it is a whole transaction, and a shard has described it for the
//     client's role and settings within the last second, under its present view (descriptions.go).
//   - A batch is repeated only if the client has seen nothing of it, and a rollback has undone all of it (batch.go).
//   - A session returns to the pool only when it is idle and owes no reply, and no request to cancel is on its way.
//     Before another client's statement it gets that client's settings, and loses what functions may have left.
//   - A panic disconnects the client that met it, and none of its sessions is used again (recover.go).
//   - DISCARD ALL never reaches a shard, and a session that has lost its slot of the budget is closed.
//   - P6: input, output, replies owed, prepared statements, the prelude, the rows that an execution holds, and every
//     wait for a session are bounded.
package pgwire
