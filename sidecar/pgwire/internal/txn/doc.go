// Package txn runs the transactions of SQL clients on pooled sessions of the shards, and commits them so that no cached
// row is left stale. It deals in statements and sessions. Its caller, package pgwire, deals in the client's messages.
//
// # Types
//
//	Manager      what the clients of one event loop share: the pools, the schema, the plans and the fences
//	Client       one connection's state between transactions: its settings, and any sessions that it must keep
//	Batch        the messages that one ReadyForQuery answers, and the point from which they can be retried
//	Router       takes a statement to its session, and sends the checks that must precede it
//	Transaction  the sessions of one transaction, and the statements that each of them must replay
//	Session      one pooled connection to a shard, what is left in it, and its part of the present transaction
//
// A Manager has many Clients. A Client has a Batch, with its Router, only while it has work to do, and at most one
// Transaction. A transaction block spans several batches, and one batch may run several transactions. A Transaction has
// at most one Session on each shard. The one that ran its last statement is the current session.
//
// The sibling packages commit, ddl, listen, plain, rest and sequences own their state, and know none of these types.
// The files here that are named after them adapt a transaction to their interfaces.
//
// Everything belongs to one event loop, and is called by the client's task unless its comment says otherwise. A task is
// a coroutine (package task). No locks are needed, but other clients run whenever a method waits.
//
// # The life of a statement
//
//  1. Router.Analyze scans the text, and finds or makes its plan.
//  2. Router.Choose routes the statement by the schema, places it on a shard by the topology, and attaches the
//     transaction to a session there. The session first gets the client's settings.
//  3. Router.SendPreamble refuses what cannot run correctly, records what the statement may do, and sends the checks
//     that must precede it. The most important is the ownership check. If it fails, the server skips the statement.
//  4. The caller sends the statement, and the session relays its answer. For a statement on several shards, the caller
//     runs Transaction.Execution instead.
//  5. Session.SendPostamble sends what must follow the statement.
//  6. Transaction.Conclude waits for the answers at the end of the batch, and commits unless the client is in a block.
//
// Steps 3 to 5 usually wait for no answer, so that a statement and its checks share one round trip. Client.Control
// runs BEGIN, COMMIT, savepoints, SET and DDL, and does wait.
//
// # The life of a transaction
//
// A transaction starts without a session. The sidecar answers BEGIN itself, and records it among the replayed
// statements. The first statement that needs a shard takes a session, which runs those statements first. If the client
// has sent no BEGIN, the sidecar wraps a write in a block of its own, so that it decides when to commit.
//
// At first the transaction can be rolled back and begun again on another shard. It becomes pinned when it does what
// the replayed statements would not reproduce, such as a write, a lock, or a read of a table in a block. From then on
// it keeps its session, and takes a further one for each further shard (branches.go).
//
// Package commit commits it, and invalidates the cached rows (commit.go). The sidecar then asks the sessions what the
// transaction has left in them. Changed settings become the client's. The client keeps a session that has state which
// cannot move, such as a temporary table. The other sessions go back to their pools.
//
// # Retries
//
// A shard reports a conflict when the sidecar has routed a statement by an outdated topology or schema, as during a
// move. One server would have no such error, so the sidecar hides it where it can. Batch.Rewind rolls back to the point
// that Batch.Mark has set, and the caller handles the same messages again, for at most query_wait. A batch is also
// retried on another shard if one that it did not need is down. A retry requires all of the following:
//
//   - The transaction was not pinned at the mark, since the rollback would lose its earlier work.
//   - The client has seen no output since the mark, since the next attempt may answer differently.
//   - Nothing has happened since the mark that a rollback leaves in place, such as a commit, a session-level lock or a
//     signal to another client. Code that does such a thing calls Batch.ForbidRetry.
//
// Otherwise the client gets the error, which for a conflict is a serialization failure.
//
// # Invariants
//
// The numbers are those of the promises in docs/design/architecture.md.
//
//   - P3: a commit returns only after the cached copies of the changed rows are deleted.
//   - P4, P10: a statement on a sharded table runs behind a check that its shard owns its keys, unless the client has
//     named the shard. While the shard is at rest, one fence replaces all checks of a transaction (package rest).
//   - A commit on several shards passes the barrier on each before any commits. A transaction above READ COMMITTED
//     takes its snapshots while the barrier is closed (barrier.go).
//   - P10: with ConsistentReads, a statement on one shard first waits for the prepared branches there (visibility.go).
//     One on several shows that no commit has overlapped it, or closes the barrier (package exec).
//   - A batch is retried only if the client has seen nothing of it, and a rollback has undone all of it.
//   - A session returns to the pool only when it is idle, no answer is outstanding, and no request to cancel is on its
//     way. Before another client's statement it gets that client's settings, and loses what functions may have left.
//   - Settings follow their client, whatever code has made them. If their names are unknown, the client keeps its
//     session and gets none on another shard (codesettings.go).
//   - Other state stays with its client too, whatever code has made it: the session is asked after any statement whose
//     code may have left some (codesettings.go, state.go).
//   - P10: all sessions of a client compute with the same defaults, those of the home shard (defaults.go).
//   - P10: no statement takes one shard's part of a table for its size (sizes.go).
//   - SET and SHOW are answered without a session only as a server has answered them for the same role under the same
//     settings, and only if no privilege or object decides the answer (outcomes.go, recall.go).
//   - After a VOLATILE function, the sidecar skips the queries about a session's state only if the shard has confirmed
//     that it has the functions which the schema knows (calls.go).
//   - A function's definition on the shard that runs it decides what it may leave in a session (variants.go).
//   - A session that has run a user's code is reset before it gives an answer that is cached (unread.go).
//   - No statement is routed by what acknowledged DDL has outdated, although the schema may lack that DDL (lag.go).
//   - No statement of a client changes ringside's own objects by naming them (ownobjects.go).
//   - P11: while the home shard is down, a fallback shard does its work where that gives the same answer (fallback.go).
//   - P10: a copy of a reference table is read only if it has all acknowledged commits (lastshard.go).
//   - The client's idle and transaction timeouts are measured for the client, not for each session (timeouts.go).
//   - DISCARD ALL never reaches a shard, and a session that has lost its connection slot is closed.
//
// # Terms
//
//	session     a connection from the sidecar to a shard; a client's connection to the sidecar is not called that
//	home shard  the shard that has the unsharded tables, and whose OIDs, clock and defaults clients see
//	schema      the sidecar's copy of the system catalogs, by which it routes (bind.Schema)
//	route       which rows a statement needs, according to the schema (plan.Route)
//	placement   the shard and the ownership check for one execution, according to the topology (exec.Placement)
//	effects     what a statement may do, such as write, lock or change settings (bind.Effects)
//	code        a user's functions, procedures, triggers and DO blocks, which run on a server
//	audit       queries around a statement that find out what its code has done (package ddl)
//	claim       a shard key that a transaction relies on a shard to own, and that is checked again before the commit
//	guard       the trigger by which a shard refuses a changed row that it does not own
//	view        a shard's own record of the topology, unless a SQL view is meant
//	fence       in package rest, a lock that keeps moves from starting on a shard; in package ddl, a migration's order
//	            to all sidecars to stop the statements that use what it changes
//	barrier     the locks that order commits on several shards against the snapshots of readers
//	fast path   the way of a write that changes one table and reaches no code (package plain)
//	readback    the queries after a transaction for the settings and the state that it has left in a session
//	post        to send a statement of the sidecar's own without waiting; only its error matters
//	settle      to wait for all of a session's outstanding answers, and leave its server ready for a query
//	shield      to keep a task from being interrupted by a request to cancel, or by the client's leaving
//
// # Cached answers to SET and SHOW
//
// Each event loop keeps what a session has made of start-up settings, and of statements that set or show a session's
// settings. The key is the role, the shard, the earlier settings and the statement. An unknown statement is tried in a
// session. After an error or a notice, the client's own statement runs instead. Only settings that need no privilege
// and name no object are kept. So no such answer has to check the token of the system catalogs, as SET LOCAL ROLE must.
// An answer lasts for 10 s, or until the role's defaults change, or a poll tells of other system catalogs or
// configuration files.
package txn
