// Package commit commits the transaction of a SQL client, on one shard or on several, so that no cached row is left
// stale. The caller describes a Transaction by its Facts and its Branches. A pure function makes a Plan of these
// (plan.go), and Committer.Run runs it. Two plans only ask the shards for more facts, and another plan follows them.
//
//	sessions  plan        when
//	one       OneWriter   always: Plainly, BehindChecks (plain.go), IfUnwritten (unwritten.go) or AfterReport (report.go)
//	several   AskIdle     at most one branch was sent a write that may have found rows (onewriter.go)
//	          Fence       more were, or a branch that seemed idle has written (fence.go)
//	          NoWriter    no branch has changed rows
//	          OneWriter   one has
//	          TwoPhases   several have (twophase.go)
//
// Four guesses each save a round trip, and are taken back if they are wrong: that a transaction is plain, that its
// calls have not written, the early poison (early.go) and the early decision (decision.go).
//
// The early poison covers the keys that the shard has reported so far, and those that a fast-path write names. It
// stands if the last report and the view are as expected, and if it is at most half a second old. It lives longer by
// that much. Otherwise the commit poisons again.
//
// A transaction whose only possible writes are calls that are not expected to write commits in the round trip of its
// last statement (IfUnwritten). The functions' sources may prove that the calls leave nothing in the session. The shard
// is then asked only for the stamp of its functions, and for its settings and locks if that stamp has changed. The
// session is reset for the next client either way.
//
// # Several shards
//
// A shard that the transaction has only read, locked or asked for nextval commits after the others. One that has only
// run its part of a write without triggers does not wait for them.
//
// The deciding shard is the home shard if that has changes, unless another has a held cursor or may have notified. If
// no cached rows are known to have changed, the decision is sent early, with the deferred checks.
//
// Nothing commits if a branch cannot be prepared, because ringside's role is no member of the client's or no prepared
// transaction is free. A superuser needs no such grant, since its branches switch to ringside's role to be prepared.
//
// The barrier consists of two advisory locks on each shard; txn/barrier.go has the protocol. Commits do not wait for
// each other there, and neither do readers. A reader keeps commits out for at most a second at a time, and not at all
// while it waits for an older prepared branch.
//
// # Invariants
//
//   - P3: Run returns no error only if the changes are committed, and the row service has invalidated their copies.
//   - After an error nothing is committed, unless it wraps shard.ErrOutcomeUnknown.
//   - No change is committed after a check has failed.
//   - A branch that has changed nothing, and may hold locks, ends after the writers.
//   - Several writers all pass the barrier before any of them commits (barrier.go).
//
// Everything belongs to the event loop, and is called by the client's task unless noted.
package commit
