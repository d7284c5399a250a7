// Package pgwire is the PostgreSQL front end: it speaks the protocol with clients, and has their statements run on the
// shards. docs/guides/sql.md says what clients see.
//
// # Structure
//
// Server accepts a connection, and a goroutine logs it in (internal/login). From then on one engine serves it, on its
// event loop (engines.go):
//
//	client --- worker --- txn.Transaction --- backend.Backend --- shard
//
// A client holds what lasts between batches: prepared statements and portals. While it has something to do it borrows a
// worker, a coroutine that reads its messages in order and is written as if it could block (internal/task).
//
// # A statement
//
// worker.start in run.go is a statement's way, for both protocols. It uses these packages:
//
//	internal/sql/syntax, bind, plan  what the statement is, and which shards it needs; pure
//	internal/sql/exec                its shard for this execution, or its run on several shards
//	internal/txn                     the transaction: its sessions, their checks, and the commit
//	internal/backend                 one session, and the replies that it owes
//
// A SELECT by the key of a keyspace with sql_reads: cached may end before that, without a session (cached.go). So may
// any SELECT on cached tables (results.go, internal/results), which a standby may run after a miss (replicas.go).
// So that the messages around a hit need no session either, the worker also answers its Parse (parsecache.go),
// settings (locals.go) and a pool's reset (poolreset.go).
//
// Each statement leaves one record (record.go) for the metrics, the table of shapes and the slow log (observer.go).
//
// # Invariants
//
//   - P3: CommandComplete and ReadyForQuery of a commit leave only after the changed rows' copies are deleted.
//   - A statement is answered from a cached row only if it is a whole transaction, and a shard has described it for the
//     client's role and settings within the last second, under its present view (descriptions.go).
//   - A result is served or stored only while the client's transaction has done nothing but read, under settings that
//     are known (txn/results.go, txn/locals.go).
//   - A batch is repeated only if the client has seen nothing of it (batch.go).
//   - A panic disconnects the client that met it, and none of its sessions is used again.
//   - P6: input, output, replies owed, prepared statements, and every wait for a session are bounded.
package pgwire
