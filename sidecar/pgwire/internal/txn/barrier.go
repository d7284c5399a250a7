package txn

import (
	"cmp"
	"slices"
	"time"

	"ringside/internal/each"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/internal/wait"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/commit"
)

// This file orders the commits on several shards against the snapshots of readers. Without that:
//
//  1. A transfer commits on s1, and is still prepared on s2.
//  2. A reader takes a snapshot on each, and sees the debit without the credit.
//
// Each shard has a barrier (sql/47-barrier.sql). A commit passes it in all its branches before any of them commits, and
// a reader cannot close it until that branch has ended. A reader closes it on all its shards before it takes the first
// snapshot, and opens each behind the snapshot there. That is two-phase locking, so the reader comes before or after
// the whole commit. A prepared branch keeps its lock when its sidecar dies.
//
// Both sides first try all shards at once. If that fails they wait in the order of the shards' names, and hold no later
// shard meanwhile, so they cannot deadlock. Package commit has the side of the commits.

const (
	// The pause of a reader between two turns doubles from the first of these to the second.
	firstBarrierPause = 5 * time.Millisecond
	lastBarrierPause  = 100 * time.Millisecond

	releaseBarrierSQL = "select ringside.release_barrier()"
)

var (
	keepBarrierStatement  = wire.Own("release savepoint ringside_barrier")
	closeBarrierStatement = wire.Own("select ringside.close_barrier($1, $2)")
	openBarrierStatement  = wire.Own("select ringside.open_barrier()")
)

// barrierLimits bound the waits at the barrier. A commit outwaits a reader's turn and its hold together.
type barrierLimits struct {
	patience time.Duration // of a commit or a reader, in all
	turn     time.Duration // for which a reader keeps commits out while it waits for others
	hold     time.Duration // from then until its last snapshot
	idle     time.Duration // after which a server ends the session of a reader whose sidecar has stalled
}

func (c *Config) barrierLimits() barrierLimits {
	patience := max(c.LockWait, time.Second)
	return barrierLimits{
		patience: patience, turn: min(patience/3, time.Second), hold: min(patience/3, 5*time.Second),
		idle: min(patience, 10*time.Second),
	}
}

// millisecondsOf returns a parameter for lock_timeout, to which 0 would mean no limit.
func millisecondsOf(d time.Duration) []byte { return wire.Int4(uint32(max(d.Milliseconds(), 1))) }

func saidTrue(a *backend.Answer) bool { return a != nil && a.Done && wire.IsTrue(a.Rows[0][0]) }

func byShard(sessions []*Session) []*Session {
	return slices.SortedFunc(slices.Values(sessions), func(a, b *Session) int { return cmp.Compare(a.Shard(), b.Shard()) })
}

// readBarrier is the barrier as one reader closes it. Its sessions are in transaction blocks.
type readBarrier struct {
	c        *Client
	limits   barrierLimits
	sessions []*Session // in the order of their shards
	// saved has the sessions inside the barrier's savepoint, with the answer to the open that ends it, if sent.
	saved map[*Session]*backend.Answer
}

func newReadBarrier(c *Client, sessions []*Session) *readBarrier {
	return &readBarrier{
		c: c, limits: c.m.cfg.barrierLimits(), sessions: byShard(sessions), saved: map[*Session]*backend.Answer{},
	}
}

// close returns when no commit is under way on any of the shards. After an error it holds nothing, and returns the
// session that has failed or has stayed busy.
func (b *readBarrier) close() (failed *Session, err error) {
	end := b.c.m.now().Add(b.limits.patience)
	for pause := time.Duration(0); ; {
		if failed, err = b.takeTurn(); failed == nil {
			return nil, nil
		}
		if b.openAll(); err != nil {
			return failed, err
		}
		if b.c.m.now().After(end) {
			return failed, sqlerr.Refuse(sqlerr.Serialization,
				"Repeat the transaction. If this goes on, ringside status shows what is still prepared.",
				"could not serialize access: a commit on several shards has not ended on shard %s within %v",
				failed.Shard(), b.limits.patience)
		}
		pause = wait.Backoff(pause, firstBarrierPause, lastBarrierPause)
		if err := b.c.task.Sleep(pause); err != nil {
			return failed, err
		}
	}
}

// takeTurn returns the first session on whose shard the barrier is not closed, or nil.
func (b *readBarrier) takeTurn() (*Session, error) {
	tries := each.Map(b.sessions, func(s *Session) *backend.Answer { return b.sendClose(s, commit.BarrierTry) })
	errs := backend.SettleEach(b.sessions)
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return b.sessions[i], errs[i]
	}
	first := slices.IndexFunc(tries, func(a *backend.Answer) bool { return !saidTrue(a) })
	if first < 0 {
		return nil, nil
	}
	for _, s := range b.sessions[first:] {
		b.open(s)
	}
	end := b.c.m.now().Add(b.limits.turn)
	for _, s := range b.sessions[first:] {
		closed := b.sendClose(s, end.Sub(b.c.m.now())/2) // it waits for two locks
		if err := cmp.Or(s.Settle(), b.c.task.Interrupted()); err != nil || !saidTrue(closed) {
			return s, err
		}
	}
	return nil, nil
}

func (b *readBarrier) sendClose(s *Session, limit time.Duration) *backend.Answer {
	b.saved[s] = nil
	s.Post(commit.BarrierSavepoint, wire.NoArguments)
	return s.Ask(closeBarrierStatement, millisecondsOf(limit), millisecondsOf(b.limits.idle))
}

// open lets the commits on one shard go on. It does not wait.
func (b *readBarrier) open(s *Session) {
	s.Post(openBarrierStatement, wire.NoArguments)
	b.saved[s] = s.Ask(keepBarrierStatement)
	s.Flush()
}

// openAll opens the barrier wherever it may be closed. A transaction that has failed keeps the lock, and runs nothing
// until it is rolled back to the savepoint. A session that cannot do that is closed.
func (b *readBarrier) openAll() {
	defer b.c.task.Restore(b.c.task.Shield())
	var holding []*Session
	for _, s := range b.sessions {
		opened, saved := b.saved[s]
		if opened != nil && !opened.Done {
			_ = s.Settle() // the caller has the first error
		}
		if saved && (opened == nil || !opened.Done) {
			_ = s.Settle()
			backend.Query(s.Backend, commit.UndoBarrierSQL+"; "+releaseBarrierSQL, backend.Discard)
			holding = append(holding, s)
		}
	}
	clear(b.saved)
	closeFailed(holding)
}

// closeFailed settles sessions, and closes those that fail.
func closeFailed(sessions []*Session) {
	for i, err := range backend.SettleEach(sessions) {
		if err != nil {
			sessions[i].Close()
		}
	}
}

func errHeldTooLong(shard string, limit time.Duration, cure string) error {
	return sqlerr.Refuse(sqlerr.Serialization, cure,
		"could not serialize access: commits on several shards have waited for %v, and shard %s has not taken its snapshot",
		limit, shard)
}
