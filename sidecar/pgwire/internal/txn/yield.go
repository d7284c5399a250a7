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
// The migration then undoes its statement. Under steady traffic each repetition would meet another A, so all sidecars
// first pause new transactions until the open ones have ended.

// The wait for open transactions doubles with each repetition, from the first of these to the second.
const (
	firstDrain = 500 * time.Millisecond
	lastDrain  = 4 * time.Second
)

const (
	yieldSavepointSQL = "savepoint ringside_yield"
	undoYieldSQL      = "rollback to ringside_yield"
	releaseYieldSQL   = "release ringside_yield"
)

// errYield reaches the client if the repetitions have gone on for query_wait, or if the attempt was final.
var errYield = sqlerr.Refuse(sqlerr.LockNotAvailable, "Repeat it when fewer long transactions use the table.",
	"could not lock the table on all shards: other transactions keep using it on several")

// yielder runs one statement that locks tables on several shards.
type yielder struct {
	c        *Client
	sessions []*Session
	yielded  []deadlock.Edge      // the waits for the statement that it was undone for
	locks    []deadlock.TableLock // that it is known to need, or has waited for
	asked    bool                 // to yield, in the present attempt
	pause    movepause.Pause
	planned  int  // how many of the first locks must precede the statement, which may rewrite a table (ddl/locks.go)
	final    bool // the statement has begun without one of those, and so is not repeated
}

// runYielding calls run, which sends a statement to the sessions and settles them, until no cycle interrupts it. Each
// attempt first takes the locks in all sessions.
func (c *Client) runYielding(sessions []*Session, locks []deadlock.TableLock, run func() error) error {
	y := &yielder{c: c, sessions: sessions, locks: locks, planned: len(locks)}
	defer y.endPause()
	replayed := each.Map(sessions, func(s *Session) int { return s.replayed })
	if err := y.onAll(yieldSavepointSQL); err != nil {
		return err
	}
	var end time.Time
	for drain := firstDrain; ; drain = min(2*drain, lastDrain) {
		err := y.attempt(run)
		if err == nil {
			return y.onAll(releaseYieldSQL)
		}
		if end.IsZero() {
			end = c.m.now().Add(max(c.m.cfg.QueryWait, 2*lastDrain))
		}
		if !y.asked || y.final || sqlerr.StateOf(err) != errYield.Code || c.m.now().After(end) {
			return err
		}
		for i, s := range sessions {
			_ = s.Settle() // the rollback undoes whatever has failed
			s.CloseOwnPortal()
			s.replayed = replayed[i]
		}
		if err := y.onAll(undoYieldSQL); err != nil {
			return err
		}
		y.drain(drain)
	}
}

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
				return y.located(s, err)
			}
			lacksLock = lacksLock || (denied && i < y.planned)
		}
	}
	y.final = lacksLock
	return run()
}

// located names the shard of an error, as the statement itself would.
func (y *yielder) located(s *Session, err error) error {
	if s.Shard() == y.c.m.topology().Home() {
		return err
	}
	return sqlerr.FailedOn(s.Shard(), nil, err)
}

// lockAhead takes a lock before the statement, which may outlast the pause on its way to the next shard. It
// leaves the lock to the statement if the role may not take it, or the session does not know the name.
func lockAhead(s *Session, lock deadlock.TableLock) (denied bool, err error) {
	const insufficientPrivilege = "42501"
	err = s.Exec("savepoint ringside_lock; " + lock.SQL())
	state := sqlerr.StateOf(err)
	if state != "" && slices.Contains([]string{"22", "3F", "42"}, state[:2]) {
		return state == insufficientPrivilege, s.Exec("rollback to ringside_lock")
	}
	return false, err
}

// takes reports whether undoing the statement may break a cycle. A wait that has outlasted that is for a lock of an
// earlier statement, so the cycle is a deadlock on one server too.
func (y *yielder) takes(cycle *deadlock.Cycle) bool {
	own := cycle.Waits[0]
	other := cycle.Waits[len(cycle.Waits)-1]
	if y.asked {
		return true // the request to cancel has not had its effect yet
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

func (y *yielder) onAll(sql string) error {
	for _, s := range y.sessions {
		backend.Query(s.Backend, sql, backend.Discard)
	}
	return settleAll(y.sessions)
}

func (y *yielder) drain(limit time.Duration) {
	c := y.c
	c.m.deps.Counts.Retries++
	c.draining = true
	c.task.Offload(func(ctx context.Context) { y.pause.Quiesce(ctx, c.m.deps.AskAll, limit) })
	c.draining = false
}

// endPause does not wait, since the transaction may hold the table's locks.
func (y *yielder) endPause() {
	if len(y.yielded) > 0 {
		y.c.m.deps.Runner.Go(func(ctx context.Context) { y.pause.Resume(ctx) })
	}
}

// awaitQuiescence keeps a transaction from its first session while a migration has paused new transactions.
func (c *Client) awaitQuiescence() error {
	for c.m.moves.Quiesces(c.m.now()) && !c.tx.hasSession() {
		if err := c.task.Sleep(topologyPoll); err != nil {
			return err
		}
	}
	return nil
}

func (tx *Transaction) hasSession() bool {
	return tx != nil && (tx.current != nil || len(tx.snapshot.unused) > 0)
}
