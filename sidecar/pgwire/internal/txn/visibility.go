package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
)

// A commit on several shards frees its locks on one shard before it is visible on the next:
//
//  1. A locks a parent on s1, changes its child on s2, and commits on s1. Its branch on s2 is still prepared.
//  2. B gets the parent's lock, reads the old child, and overwrites A's change.
//
// All branches of A are prepared before any frees a lock. So B's statement on s2 first waits for the branches that are
// prepared there. The wait is sent in the same round trip as the statement, and holds up no commit.

// locking are the effects of a statement that may wait for another transaction's lock.
const locking = bind.Writes | bind.Locks | bind.Alters | bind.SessionState

var (
	// awaitPreparedStatement waits for the end of the branches that are prepared on the shard, for at most $1
	// milliseconds.
	awaitPreparedStatement = wire.Own("select ringside.await_prepared($1)")
	// endWaitStatement ends the transaction of that wait, so that the client's statement takes a new snapshot.
	endWaitStatement = wire.Own("commit")
)

// lockedShards is a set of shards on which a transaction may have taken locks. It tells only none, one and several
// apart.
type lockedShards struct {
	// first is a shard of the set, and the only one unless several is true. It is empty if the set is empty.
	first string
	// several is true if the set has more than one shard.
	several bool
}

// hasOtherThan reports whether the set has any shard besides the given one.
func (l lockedShards) hasOtherThan(shard string) bool {
	return l.several || (l.first != "" && l.first != shard)
}

// visibility decides which statements of a transaction must first wait for the half-done two-phase commits of other
// transactions on their shard.
type visibility struct {
	// locked has the shards on which any statement of the transaction, including the last one, may have taken locks.
	locked lockedShards
	// earlier has the shards on which the transaction may hold locks already: those of its earlier statements, and
	// those that the present statement has reported by GotLocks.
	earlier lockedShards
	// inBatch is true if a statement of the present batch, the messages that one ReadyForQuery answers, may take locks.
	inBatch bool
	// chosen is the session to which the last statement was routed, or the first one if it runs on several shards.
	// Whether that session must wait for half-done two-phase commits has already been decided for the statement.
	chosen *Session
	// awaited is the session that has already been sent the statement that waits for half-done two-phase commits on its
	// shard, if no other session has run a statement since. Otherwise it is nil.
	awaited *Session
	// lockPending is true if an earlier statement of the pipeline was unanswered, and perhaps waiting for a lock, when
	// the last statement was routed. Nothing may go to other shards until it has ended, or their wait for the lock
	// holder's half-done two-phase commit could come too early.
	lockPending bool
}

// place records that a new statement, whose rows and effects route describes, goes to s, and where it may take locks.
// spreads is true if the statement runs on several shards.
func (v *visibility) place(route *plan.Route, s *Session, spreads bool) {
	v.earlier = v.locked
	v.chosen = s
	v.lockPending = v.inBatch && s.OwesClient()
	if route.Effects.Has(locking) || route.HidesCalls || route.CallsUsers {
		v.locked = lockedShards{first: s.Shard(), several: spreads || v.locked.hasOtherThan(s.Shard())}
		v.inBatch = true
	}
}

// spread records that the last statement, which has missed its row on the shard that it tried first, now goes to all
// shards. If the transaction may hold any lock, it then counts as holding locks on several shards.
func (v *visibility) spread() { v.locked.several = v.locked.first != "" }

// mustWait reports whether the transaction's locks require the last statement to wait first for other transactions'
// half-done two-phase commits on the shard of s. They do if it may have locked on another shard, and s has not waited
// since. Config.ConsistentReads is a further reason to wait, which awaitPrepared adds.
func (v *visibility) mustWait(s *Session) bool {
	return s != v.awaited && v.earlier.hasOtherThan(s.Shard())
}

// awaitPreparedFor records where the client's statement st may take locks. If st could miss a commit that is still
// prepared on its shard, it also sends s a statement that waits for such commits. s is the session that Router.Choose
// has returned. The sidecar itself does not wait.
func (tx *Transaction) awaitPreparedFor(s *Session, st *exec.Statement, p exec.Placement, route *plan.Route) {
	spreads := p.Method != plan.NoMethod
	tx.visibility.place(route, s, spreads && !p.Guess.Made())
	if !st.Is(plan.Query) || p.Shard == "" {
		return
	}
	routed := spreads || p.Check != exec.CheckNothing || tx.onFallback
	if tx.awaitPrepared(s, routed) {
		tx.visibility.awaited = s
	}
	if spreads {
		tx.visibility.awaited = nil
	}
}

// awaitPrepared sends s a statement that waits for the prepared transactions (half-done two-phase commits) on its
// shard, at most for barrierLimits.timeout, and reports whether it has sent one. It does so if mustWait says so, or if
// Config.ConsistentReads is on and routed is true. routed is false if the client has named the shard. Above READ
// COMMITTED it sends nothing once the transaction has a block or a snapshot.
func (tx *Transaction) awaitPrepared(s *Session, routed bool) bool {
	consistent := tx.m.cfg.ConsistentReads && routed && len(tx.m.topology().Shards) > 1
	if !consistent && !tx.visibility.mustWait(s) {
		return false
	}
	keepsSnapshot := tx.aboveReadCommitted()
	if keepsSnapshot && (tx.open() || tx.snapshot.takenUnder != nil) {
		return false
	}
	s.Post(awaitPreparedStatement, wire.BinaryArguments(millisecondsOf(tx.m.cfg.barrierLimits().timeout)))
	if keepsSnapshot { // The statement is a whole transaction, whose snapshot must follow the wait.
		s.Post(beginStatement, wire.NoArguments)
		s.Post(endWaitStatement, wire.NoArguments)
	}
	return true
}
