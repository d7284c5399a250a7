// Package txn runs the transactions of SQL clients on pooled sessions, and commits them so that no cached row is left
// stale. It knows statements and sessions; package pgwire knows the client's messages.
//
//	Manager      what all clients share: pools, schema, plans, fences
//	Client       what a client keeps between transactions: settings, and sessions that have state of its own
//	Batch        what one ReadyForQuery answers, and whether that can be repeated after a conflict
//	Router       takes a statement to its session, and sends what must come before it
//	Transaction  the sessions of one transaction, and the prelude that keeps them alike
//	Session      a pooled backend with what it has in it, and its part of the present transaction
//
// The sibling packages commit, ddl, listen and sequences own their state, and know none of these types. The files of
// the same names here give them their facts and sessions.
//
// Everything belongs to the event loop, and is called by the client's task unless noted.
//
// # Invariants
//
//   - P3: a commit returns only after the changed rows' copies are deleted.
//   - P4, P10: a statement on a sharded table runs behind a check that its shard owns its keys, unless the client has
//     named the shard. While the shard is at rest, one fence stands for all checks of a transaction (package rest).
//   - A commit on several shards passes the barrier on each before any commits. A READ ONLY transaction above READ
//     COMMITTED, and with ConsistentReads any reader, takes its snapshots while the barrier is closed (barrier.go).
//   - A batch is repeated only if the client has seen nothing of it, and a rollback has undone all of it.
//   - A session returns to the pool only when it is idle and owes no reply, and no request to cancel is on its way.
//     Before another client's statement it gets that client's settings, and loses what functions may have left.
//   - Settings follow their client, whatever code has made them. If their names are unknown, the client keeps its
//     session and gets none on another shard (codesettings.go).
//   - SET and SHOW are answered without a session only as a server has answered them for the same role under the same
//     settings, and only if no privilege or object decides that (outcomes.go, recall.go).
//   - A session goes unsurveyed after a VOLATILE function only if its shard has confirmed the functions (calls.go).
//   - What a function leaves in a session is judged by its definition on the shard that runs it (variants.go).
//   - A session that has run a user's code is reset before it gives an answer that is cached (unread.go).
//   - No statement is routed by what acknowledged DDL has outdated, although the schema may lack that DDL (lag.go).
//   - No statement of a client changes ringside's own objects by naming them (ownobjects.go).
//   - P11: while the home shard is down, another one stands in for it where it gives the same answer (standin.go).
//   - P10: a copy of a reference table is read only if it has all acknowledged commits (lastshard.go).
//   - The client's idle and transaction timeouts are measured for the client, not for each session (timeouts.go).
//   - DISCARD ALL never reaches a shard, and a session that has lost its slot of the budget is closed.
package txn
