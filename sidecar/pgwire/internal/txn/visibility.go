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
// prepared there. The wait travels with the statement, and keeps no commit out.

// locking are the effects of a statement that may wait for another transaction's lock.
const locking = bind.Writes | bind.Locks | bind.Alters | bind.SessionState

var (
	awaitPreparedStatement = wire.Own("select ringside.await_prepared($1)")
	endWaitStatement       = wire.Own("commit")
)

// lockedShards is a set of shards that tells only none, one and several apart.
type lockedShards struct {
	first   string
	several bool
}

func (l lockedShards) hasOtherThan(shard string) bool {
	return l.several || (l.first != "" && l.first != shard)
}

// visibility decides which statements of a transaction wait for prepared branches.
type visibility struct {
	locked  lockedShards // by all statements
	earlier lockedShards // by those before the last one
	inBatch bool         // a statement of the present batch may lock
	chosen  *Session     // by Router.Choose, for the last statement
	awaited *Session     // it has waited, and no other session has run a statement since; nil: none
	// lockPending says that the last statement follows one in a pipeline that may still wait for its lock. No other
	// shard may be sent the wait before that has ended.
	lockPending bool
}

// place notes a statement.
func (v *visibility) place(route *plan.Route, s *Session, spreads bool) {
	v.earlier = v.locked
	v.chosen = s
	v.lockPending = v.inBatch && s.OwesClient()
	if route.Effects.Has(locking) || route.HidesCalls || route.CallsUsers {
		v.locked = lockedShards{first: s.Shard(), several: spreads || v.locked.hasOtherThan(s.Shard())}
		v.inBatch = true
	}
}

// spread says that the last statement goes to all shards after all.
func (v *visibility) spread() { v.locked.several = v.locked.first != "" }

// owes reports whether the last statement must wait in a session.
func (v *visibility) owes(s *Session) bool {
	return s != v.awaited && v.earlier.hasOtherThan(s.Shard())
}

// awaitPreparedFor precedes a client's statement in the session of Router.Choose.
func (tx *Transaction) awaitPreparedFor(s *Session, st *exec.Statement, p exec.Placement, route *plan.Route) {
	spreads := p.Method != plan.NoMethod
	tx.visibility.place(route, s, spreads && !p.Guess.Made())
	if !st.Is(plan.Query) || p.Shard == "" {
		return
	}
	routed := spreads || p.Check != exec.CheckNothing || tx.standsIn
	if tx.awaitPrepared(s, routed) {
		tx.visibility.awaited = s
	}
	if spreads {
		tx.visibility.awaited = nil
	}
}

// awaitPrepared sends the wait if the next statement of s needs it, and reports whether it has. routed is false if the
// client has named the shard.
func (tx *Transaction) awaitPrepared(s *Session, routed bool) bool {
	consistent := tx.m.cfg.ConsistentReads && routed && len(tx.m.topology().Shards) > 1
	if !consistent && !tx.visibility.owes(s) {
		return false
	}
	keepsSnapshot := tx.aboveReadCommitted()
	if keepsSnapshot && (tx.open() || tx.snapshot.under != nil) {
		return false
	}
	s.Post(awaitPreparedStatement, wire.BinaryArguments(millisecondsOf(tx.m.cfg.barrierLimits().patience)))
	if keepsSnapshot { // the statement is a whole transaction, whose snapshot must follow the wait
		s.Post(beginStatement, wire.NoArguments)
		s.Post(endWaitStatement, wire.NoArguments)
	}
	return true
}
