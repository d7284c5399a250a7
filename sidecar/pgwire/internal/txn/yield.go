package txn

import (
	"context"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/movepause"
	"ringside/internal/sql/sqlerr"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/deadlock"
)

// A table has a lock on each shard, so DDL and LOCK meet cycles that one server does not have:
//
//  1. A reads the table on s2.
//  2. A migration locks it on s1, and waits on s2 for A.
//  3. A reads it on s1, and waits for the migration.
//
// The migration then yields: it undoes its statement, and retries it. Under steady traffic each retry would meet
// another A, so all sidecars first pause new transactions until the open ones have ended.

const (
	// firstDrain is how long the first retry waits for the open transactions to end. The wait doubles with each retry.
	firstDrain = 500 * time.Millisecond
	// maxDrain is the longest that one retry waits for the open transactions to end.
	maxDrain = 4 * time.Second
)

// These statements set, roll back to and release the savepoint by which a statement that yields is undone.
const (
	yieldSavepointSQL = "savepoint ringside_yield"
	undoYieldSQL      = "rollback to ringside_yield"
	releaseYieldSQL   = "release ringside_yield"
)

// errYield interrupts a statement that must yield. It reaches the client if the retries have gone on for too long (see
// Client.runYielding), or if the attempt could not be retried.
var errYield = sqlerr.Refuse(sqlerr.LockNotAvailable, "Repeat it when fewer long transactions use the table.",
	"could not lock the table on all shards: other transactions keep using it on several")

// yielder runs one statement that locks tables on several shards. If the statement is part of a lock cycle across
// shards, it yields: the yielder undoes it, lets the other transactions end, and retries it.
type yielder struct {
	// c is the client whose statement runs.
	c *Client
	// sessions are the sessions in which the statement takes its locks.
	sessions []*Session
	// yielded lists the lock waits of other transactions for whose sake the statement has already been undone. It is
	// not undone twice for the same wait.
	yielded []deadlock.Edge
	// locks are the table locks that each attempt takes before the statement: those that it is known to need, and then
	// those that it has waited for.
	locks []deadlock.TableLock
	// asked is true if the search for deadlocks has asked that the statement's present attempt be undone, to break a
	// cycle of lock waits.
	asked bool
	// pause holds back the new transactions of all sidecars while the statement is retried.
	pause movepause.Pause
	// planned is how many entries at the start of the field locks were known before the first attempt. They must be
	// held on all shards before the statement runs, since it may rewrite a table (ddl/locks.go).
	planned int
	// final is true if the statement must not be undone and retried, because the role was not allowed to take one of
	// the table locks that had to be held on all shards before the statement began.
	final bool
}

// runYielding runs a statement that locks tables on several shards. locks are the table locks that the statement is
// known to need. Each attempt takes them in all sessions, and then calls run, which sends the statement to the sessions
// and waits for their answers.
//
// If a cycle of lock waits across shards interrupts the statement, runYielding undoes it, has all sidecars pause new
// transactions, and retries. It gives up after query_wait or twice maxDrain, whichever is longer.
func (c *Client) runYielding(sessions []*Session, locks []deadlock.TableLock, run func() error) error {
	y := &yielder{c: c, sessions: sessions, locks: locks, planned: len(locks)}
	defer y.endPause()
	replayed := each.Map(sessions, func(s *Session) int { return s.replayed })
	if err := y.onAll(yieldSavepointSQL); err != nil {
		return err
	}
	var end time.Time
	for drain := firstDrain; ; drain = min(2*drain, maxDrain) {
		err := y.attempt(run)
		if err == nil {
			return y.onAll(releaseYieldSQL)
		}
		if end.IsZero() {
			end = c.m.now().Add(max(c.m.cfg.QueryWait, 2*maxDrain))
		}
		if !y.asked || y.final || sqlerr.StateOf(err) != errYield.Code || c.m.now().After(end) {
			return err
		}
		for i, s := range sessions {
			_ = s.Settle() // The rollback below undoes whatever has failed.
			s.CloseOwnPortal()
			s.replayed = replayed[i]
		}
		if err := y.onAll(undoYieldSQL); err != nil {
			return err
		}
		y.drain(drain)
	}
}

// attempt takes the known table locks in all sessions, and then calls run. Meanwhile the search for deadlocks may ask
// that the attempt be undone. A lock that the role may not take is skipped, which sets y.final if it is a planned one.
func (y *yielder) attempt(run func() error) error {
	y.c.yielder = y
	y.asked = false
	defer func() { y.c.yielder = nil }()
	if err := y.c.task.Interrupted(); err != nil {
		return err
	}
	lacksLock := false
	for i, lock := range y.locks {
		for _, s := range y.sessions {
			denied, err := lockAhead(s, lock)
			if err != nil {
				return y.withShard(s, err)
			}
			lacksLock = lacksLock || (denied && i < y.planned)
		}
	}
	y.final = lacksLock
	return run()
}

// withShard returns err with the name of the shard of s added, as an error of the statement itself would have it. An
// error of the home shard stays as it is.
func (y *yielder) withShard(s *Session, err error) error {
	if s.Shard() == y.c.m.topology().Home() {
		return err
	}
	return sqlerr.FailedOn(s.Shard(), nil, err)
}

// lockAhead takes a table lock in s before the statement runs, since the statement may outlast the pause on its way to
// the next shard. It leaves the lock to the statement if the session does not know the name, or if the role may not
// take it. denied is true in the latter case.
func lockAhead(s *Session, lock deadlock.TableLock) (denied bool, err error) {
	const insufficientPrivilege = "42501"
	err = s.Exec("savepoint ringside_lock; " + lock.SQL())
	state := sqlerr.StateOf(err)
	if state != "" && slices.Contains([]string{"22", "3F", "42"}, state[:2]) {
		return state == insufficientPrivilege, s.Exec("rollback to ringside_lock")
	}
	return false, err
}

// acceptCycle reports whether undoing the statement may break a cycle of lock waits, and if so records that the
// statement is to be undone and retried, and adds the table lock that it waits for to y.locks. It reports false if the
// other transaction's wait has outlasted an earlier undo. That wait is for a lock of an earlier statement, so the cycle
// would be a deadlock on a single server too.
func (y *yielder) acceptCycle(cycle *deadlock.Cycle) bool {
	own := cycle.Waits[0]
	other := cycle.Waits[len(cycle.Waits)-1]
	if y.asked {
		return true // The request to cancel has not had its effect yet.
	}
	if slices.Contains(y.yielded, other.Edge) {
		return false
	}
	y.yielded = append(y.yielded, other.Edge)
	y.asked = true
	if own.Lock.Table != "" && !slices.Contains(y.locks, own.Lock) {
		y.locks = append(y.locks, own.Lock)
	}
	return true
}

// onAll runs sql in all sessions of the statement, waits for them, and returns the first error.
func (y *yielder) onAll(sql string) error {
	for _, s := range y.sessions {
		backend.Query(s.Backend, sql, backend.Discard)
	}
	return settleAll(y.sessions)
}

// drain has all sidecars pause new transactions, and waits for about limit at most until the open ones have ended.
func (y *yielder) drain(limit time.Duration) {
	c := y.c
	c.m.deps.Counts.Retries++
	c.draining = true
	c.task.Offload(func(ctx context.Context) { y.pause.Quiesce(ctx, c.m.deps.AskAll, limit) })
	c.draining = false
}

// endPause lets all sidecars begin new transactions again, if the statement has had them paused for its retry. It does
// not wait, since the transaction may hold the table's locks.
func (y *yielder) endPause() {
	if len(y.yielded) > 0 {
		y.c.m.deps.Runner.Go(func(ctx context.Context) { y.pause.Resume(ctx) })
	}
}

// awaitQuiescence waits while a migration has paused new transactions, unless the client's transaction has a session
// already.
func (c *Client) awaitQuiescence() error {
	for c.m.moves.Quiesces(c.m.now()) && !c.tx.hasSession() {
		if err := c.task.Sleep(topologyPoll); err != nil {
			return err
		}
	}
	return nil
}

// hasSession reports whether the transaction holds any session, even one that only has its snapshot. It reports false
// if tx is nil.
func (tx *Transaction) hasSession() bool {
	return tx != nil && (tx.current != nil || len(tx.snapshot.unused) > 0)
}
