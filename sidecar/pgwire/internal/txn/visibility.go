package txn

import (
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
)

// A commit on several shards frees its locks on one shard before it is visible on the next:
//
//  1. A locks a parent on s1, changes its child on s2, and commits on s1. Its branch on s2 is still prepared.
//  2. B gets the parent's lock, reads the old child, and overwrites A's change.
//
// All branches of A are prepared before any frees a lock. So B's statement on s2 first waits for the branches that are
// prepared there. The wait is sent in the same round trip as the statement, and holds up no commit.
//
// B may also have seen A's part on s1, or have heard of it from another client. So with ConsistentReads every statement
// waits, unless it makes the snapshots of several shards agree (exec/snapshots.go).

// locking are the effects of a statement that may wait for another transaction's lock.
const locking = bind.Writes | bind.Locks | bind.Alters | bind.SessionState

var (
	// awaitPreparedStatement waits for the end of the branches that are prepared on the shard and may have changed rows
	// in the stripes $2, for at most $1 milliseconds.
	awaitPreparedStatement = wire.Own(origin.AwaitPreparedSQL)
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
	// awaited is the session that has already been sent the statement that waits for all half-done two-phase commits on
	// its shard, if no other session has run a statement since. Otherwise it is nil.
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
	switch {
	case !st.Is(plan.Query) || p.Shard == "":
		return
	case st.Plan.IsLock() || route.Effects.Has(bind.NoTransaction): // It reads no rows, and no query may precede it.
		tx.visibility.chosen = nil
	case p.Method == plan.Scatter && !p.Guess.Made() && tx.m.cfg.ConsistentReads:
		// The plan decides which shards it reads, and whether they must wait.
		tx.visibility.chosen = nil
	default:
		stripes := origin.AllStripes // Without ConsistentReads, one wait serves all further statements in s.
		if tx.mayMissBranches() {
			stripes = stripesRead(p)
		}
		routed := spreads || p.Check != exec.CheckNothing || tx.onFallback
		if tx.awaitPrepared(s, routed, stripes) && stripes == origin.AllStripes {
			tx.visibility.awaited = s
		}
	}
	if spreads {
		tx.visibility.awaited = nil
	}
}

// awaitPrepared sends s a statement that waits for the prepared transactions (half-done two-phase commits) on its
// shard that may have changed rows in stripes, and reports whether it has sent one. It does so if mustWait says so, or
// if Config.ConsistentReads is on and routed is true. routed is false if the client has named the shard. Above READ
// COMMITTED it sends nothing once the transaction has a block or a snapshot.
func (tx *Transaction) awaitPrepared(s *Session, routed bool, stripes origin.Stripes) bool {
	if !(routed && tx.mayMissBranches()) && !tx.visibility.mustWait(s) {
		return false
	}
	switch {
	case !tx.aboveReadCommitted():
		s.sendWait(stripes)
	case tx.open() || tx.snapshot.takenUnder != nil:
		return false
	default: // The statement is a whole transaction.
		s.sendWaitApart(stripes)
	}
	return true
}

// mayMissBranches reports whether a read of one shard must wait for the prepared branches there, whatever it has locked.
func (tx *Transaction) mayMissBranches() bool {
	return tx.m.cfg.ConsistentReads && len(tx.m.topology().Shards) > 1
}

// sendWait sends the wait for the prepared branches that may have changed rows in stripes. The wait fails after
// barrierLimits.timeout.
func (s *Session) sendWait(stripes origin.Stripes) {
	limit := millisecondsOf(s.m.cfg.barrierLimits().timeout)
	s.Post(awaitPreparedStatement, wire.BinaryArguments(limit, wire.Int8(int64(stripes))))
}

// sendWaitApart is sendWait in a transaction of its own, for a session whose next transaction keeps its first snapshot.
func (s *Session) sendWaitApart(stripes origin.Stripes) {
	s.sendWait(stripes)
	s.Post(beginStatement, wire.NoArguments)
	s.Post(endWaitStatement, wire.NoArguments)
}

// stripesRead returns the stripes of the sharded rows that a statement may read, if it runs where p says.
func stripesRead(p exec.Placement) origin.Stripes {
	switch {
	case p.Method == plan.NoMethod && p.Check == exec.CheckKeys:
		return stripesOf(p.Keys)
	case p.Method == plan.NoMethod && p.Check == exec.CheckHome:
		return 0
	}
	return origin.AllStripes
}

func stripesOf(keys []bind.Key) (stripes origin.Stripes) {
	for _, key := range keys {
		stripes = stripes.With(key.Vnode)
	}
	return stripes
}

// changesOnlyItsKeys reports whether a statement that runs on one shard, where p says, changes no rows but those of the
// shard keys in p.
func changesOnlyItsKeys(route *plan.Route, p exec.Placement) bool {
	w := route.Plain
	return p.Check == exec.CheckKeys && route.Target == plan.ByKey && !route.RunsTriggers && !route.CallsUsers &&
		w != nil && w.ShardBy != "" && !w.MayUpdateOther(w.ShardBy)
}

// changedStripes returns the stripes of the rows that the transaction may have changed in the session, or zero if they
// are not known.
func (s *Session) changedStripes() origin.Stripes {
	if s.writesAnyRow || s.claims.Many || s.claims.All || s.client.tx.effects.Has(bind.Alters) {
		return 0
	}
	return stripesOf(s.claims.Keys)
}
