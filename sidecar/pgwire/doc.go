// Package pgwire is ringside's SQL port. It speaks the PostgreSQL protocol with clients, answers their statements from
// the cache where it can, and has the others run on the shards. docs/guides/sql.md says what clients see.
//
// # Types
//
//	Server   listens, and logs each connection in on a goroutine of its own (accept.go, internal/login)
//	engines  are all event loops, and the few things that they share
//	engine   is one event loop, with its own clients and its own pools of sessions
//	client   is one connection, with what lasts between batches: prepared statements and portals
//	worker   is a coroutine that reads a client's messages in order, and answers them
//
// After the login one engine serves a client until it leaves. Everything that belongs to an engine is used only on its
// event loop, and so needs no lock. A client borrows a worker only while it has something to do. The worker's code is
// written as if it could block: where it would, it suspends, and the loop runs until an event wakes it (internal/task).
//
//	client --- worker --- txn.Transaction --- backend.Backend --- shard
//
// This package knows the client's messages. Package txn knows transactions: their sessions, their checks and their
// commit. Package backend knows one session, and the replies that it owes.
//
// Two kinds of client never reach an engine: those of the console (console.go), and those of the other databases on the
// home shard's server, whose bytes are only relayed (otherdatabases.go).
//
// # The way of a message
//
//  1. client.OnData appends the bytes to the worker's input, and wakes the worker.
//  2. worker.runBatch sets the mark, and worker.handle passes each message to the method for its type (simple.go,
//     extended.go).
//  3. The worker answers without a session if it can. A cached row may answer a SELECT by the key of a keyspace with
//     sql_reads: cached (cached.go). A cached result may answer any SELECT on cached tables (results.go), and after a
//     miss a replica may (replicas.go). So that the messages around a hit need no session either, the worker also
//     answers Parse (parsecache.go), SET and SHOW (locals.go), and the reset by a client's pool (poolreset.go).
//  4. Otherwise a query goes to worker.start, in both protocols (run.go). There txn.Router chooses its shard and its
//     session, and the worker sends it without waiting. The session relays the answer as it arrives. A query that needs
//     several shards becomes an exec.Execution. A control statement goes to worker.control instead.
//  5. At the end of the batch, txn.Transaction.Conclude awaits the answers, and commits unless the client is in a
//     transaction block. Then the worker sends ReadyForQuery.
//  6. After an error, worker.rewind goes back to the mark for a retry, if the error and the batch allow that. Otherwise
//     worker.fail tells the client, and skips to Sync.
//
// Each statement leaves one record (record.go) for the metrics, the table of shapes and the slow log (observer.go).
//
// # Invariants
//
// The numbers are those of the promises in docs/design/architecture.md.
//
//   - P3: CommandComplete and ReadyForQuery of a commit are sent only after the cached copies of the changed rows are
//     deleted.
//   - A statement is answered from a cached row only if it is a whole transaction. A shard must also have described it
//     within the last second, for the client's role and settings and under the shard's present view (descriptions.go).
//   - A result is served or stored only while the client's transaction has done nothing but read, under settings that
//     are known (txn/results.go, txn/locals.go).
//   - A batch is retried only if the client has seen nothing of it since the mark (batch.go).
//   - A panic disconnects the client whose work has caused it, and none of that client's sessions is used again.
//   - P6: input, output, replies owed, prepared statements, and every wait for a session are bounded.
//
// # Terms
//
//   - A server is a PostgreSQL server. "As a server does" means that the port imitates one.
//   - A session is a connection from the sidecar to a shard. Clients borrow sessions from a pool.
//   - A batch is the messages that one ReadyForQuery answers: a Query, or extended messages up to Sync.
//   - The mark is the point in a batch from which it can be retried: its beginning, or its last Flush.
//   - Query, Parse, Bind and other capitalized names are messages of the protocol.
//   - A query, in lower case, is a statement of the kind plan.Query, which is routed to shards: SELECT, INSERT, COPY
//     and the like.
//   - A control statement is any other, such as BEGIN, SET, DEALLOCATE, DDL or EXPLAIN (ROUTE).
//   - Local settings are those that last until the end of the transaction, as with SET LOCAL.
//   - A shape is a statement's text without its literals.
//   - A shard's view is its record of the cluster, and the epoch numbers its versions.
package pgwire
