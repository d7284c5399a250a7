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
//	          OneByOne    they have run DDL, and one of them cannot be prepared
//
// Four guesses each save a round trip, and are taken back if they are wrong: that a transaction is plain, that its
// calls have not written, the early poison (early.go) and the early decision (decision.go).
//
// # Invariants
//
//   - P3: Run returns no error only if the changes are committed, and the row service has invalidated their copies.
//   - After an error nothing is committed, unless it wraps shard.ErrOutcomeUnknown, or names the shards that OneByOne
//     has reached.
//   - No change is committed after a check has failed.
//   - A branch that has changed nothing, and may hold locks, ends after the writers.
//   - Several writers all pass the barrier before any of them commits (barrier.go).
//
// Everything belongs to the event loop, and is called by the client's task unless noted.
package commit
