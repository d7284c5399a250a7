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
// Most queries at READ COMMITTED need no barrier, since they can show that no commit has overlapped them
// (exec/snapshots.go).
//
// Both sides first try all shards at once. If that fails they wait in the order of the shards' names, and hold no later
// shard meanwhile, so they cannot deadlock. Package commit implements the side of the commits.

const (
	// firstBarrierPause is a reader's pause after its first failed attempt to close the barrier, the lock that blocks
	// multi-shard commits. The pause doubles with each further attempt.
	firstBarrierPause = 5 * time.Millisecond
	// lastBarrierPause is the longest pause between a reader's attempts to take the lock that blocks multi-shard
	// commits.
	lastBarrierPause = 100 * time.Millisecond

	// releaseBarrierSQL frees the barrier's locks that a session may still hold after an error.
	releaseBarrierSQL = "select ringside.release_barrier()"
)

var (
	// releaseBarrierSavepointStatement releases the savepoint that a reader sets before it closes the barrier.
	releaseBarrierSavepointStatement = wire.Own("release savepoint ringside_barrier")
	// closeBarrierStatement blocks further multi-shard commits on a shard, and waits for those under way. It returns
	// false if that takes too long. $1 limits each wait, and $2 the idle time of the session, both in milliseconds.
	closeBarrierStatement = wire.Own("select ringside.close_barrier($1, $2)")
	// openBarrierStatement lets the commits on a shard go on.
	openBarrierStatement = wire.Own("select ringside.open_barrier()")
)

// barrierLimits bound the waits at the barrier, the lock by which readers and commits on several shards exclude each
// other. A commit is willing to wait longer than a reader's turn and hold together.
type barrierLimits struct {
	// timeout is the total time for which a multi-shard commit may wait for readers that are taking consistent
	// snapshots of several shards, or such a reader for multi-shard commits, before it fails. It also limits a
	// statement's wait for half-done two-phase commits, and its retries after conflicts under a fixed snapshot.
	timeout time.Duration
	// turn limits one attempt of a reader to lock its shards against multi-shard commits, shard by shard. It is how
	// long the reader may block such commits on some shards while it waits for those on other shards to end. It also
	// limits each attempt of such a commit to get past the readers.
	turn time.Duration
	// hold is how long a reader may block multi-shard commits once it has locked all its shards against them. The
	// reader fails if it has not taken its snapshot on each shard by then.
	hold time.Duration
	// idle is the idle time after which a server ends a reader's session that holds the lock which blocks multi-shard
	// commits. It frees the lock if the reader's sidecar has stalled.
	idle time.Duration
}

// barrierLimits derives from LockWait the time limits for the barrier, the lock by which a reader blocks multi-shard
// commits while it takes consistent snapshots of several shards. A LockWait below one second counts as one second.
func (c *Config) barrierLimits() barrierLimits {
	timeout := max(c.LockWait, time.Second)
	return barrierLimits{
		timeout: timeout, turn: min(timeout/3, time.Second), hold: min(timeout/3, 5*time.Second),
		idle: min(timeout, 10*time.Second),
	}
}

// millisecondsOf encodes d as a binary int4 of milliseconds. The value is at least 1, since lock_timeout takes 0 for no
// limit.
func millisecondsOf(d time.Duration) []byte { return wire.Int4(uint32(max(d.Milliseconds(), 1))) }

// saidTrue reports whether a query has been answered, with true as its first value. a may be nil.
func saidTrue(a *backend.Answer) bool { return a != nil && a.Done && wire.IsTrue(a.Rows[0][0]) }

// byShard returns a copy of sessions, sorted by the names of their shards.
func byShard(sessions []*Session) []*Session {
	return slices.SortedFunc(slices.Values(sessions), func(a, b *Session) int { return cmp.Compare(a.Shard(), b.Shard()) })
}

// readBarrier lets one reader take consistent snapshots of several shards. It closes the barrier, a lock on each shard
// that blocks multi-shard commits, and opens it again afterwards.
type readBarrier struct {
	// c is the client that needs consistent snapshots of several shards.
	c *Client
	// limits bound how long the reader waits for multi-shard commits to end, and how long it blocks them.
	limits barrierLimits
	// sessions are the reader's sessions, one on each shard, which take the lock that blocks multi-shard commits there.
	// They are in transaction blocks, and sorted by shard name.
	sessions []*Session
	// savepointReleases has a key for each session that was sent a savepoint and the request for the lock that blocks
	// multi-shard commits. The value is the answer to the RELEASE of that savepoint, which follows the unlocking, and
	// so shows that the lock is free. It is nil if the unlocking has not been sent yet.
	savepointReleases map[*Session]*backend.Answer
}

// newReadBarrier returns a barrier by which c can block multi-shard commits on the shards of sessions. It starts open,
// and so blocks nothing yet.
func newReadBarrier(c *Client, sessions []*Session) *readBarrier {
	return &readBarrier{
		c: c, limits: c.m.cfg.barrierLimits(), sessions: byShard(sessions), savepointReleases: map[*Session]*backend.Answer{},
	}
}

// close takes, on all the reader's shards, the lock that blocks multi-shard commits, and returns when no such commit is
// under way there. It makes attempts until the time limit. After an error no shard stays locked, and failed is the
// session that has failed, or whose shard has stayed busy.
func (b *readBarrier) close() (failed *Session, err error) {
	end := b.c.m.now().Add(b.limits.timeout)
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
				failed.Shard(), b.limits.timeout)
		}
		pause = wait.Backoff(pause, firstBarrierPause, lastBarrierPause)
		if err := b.c.task.Sleep(pause); err != nil {
			return failed, err
		}
	}
}

// takeTurn makes one attempt to take the lock that blocks multi-shard commits on all the reader's shards: first on all
// at once, and then shard by shard. It returns nil on success, and otherwise the first session that has not got the
// lock, with an error unless its shard was just busy. Other sessions may then still hold the lock, until openAll.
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
		// The limit is half the remaining time, since close_barrier waits for two locks.
		closed := b.sendClose(s, end.Sub(b.c.m.now())/2)
		if err := cmp.Or(s.Settle(), b.c.task.Interrupted()); err != nil || !saidTrue(closed) {
			return s, err
		}
	}
	return nil, nil
}

// sendClose sends s a savepoint and the request for the lock that blocks multi-shard commits on its shard, without
// waiting. limit bounds each wait of the server for a lock. The answer is true if s has got the lock.
func (b *readBarrier) sendClose(s *Session, limit time.Duration) *backend.Answer {
	b.savepointReleases[s] = nil
	s.Post(commit.BarrierSavepoint, wire.NoArguments)
	return s.Ask(closeBarrierStatement, millisecondsOf(limit), millisecondsOf(b.limits.idle))
}

// open sends s the requests to release the lock that blocks multi-shard commits on its shard, and the savepoint that
// was set before the lock. It does not wait.
func (b *readBarrier) open(s *Session) {
	s.Post(openBarrierStatement, wire.NoArguments)
	b.savepointReleases[s] = s.Ask(releaseBarrierSavepointStatement)
	s.Flush()
}

// openAll releases the lock that blocks multi-shard commits, in each session that may hold it, and waits for that. It
// first rolls the session back to the savepoint that was set before the lock, since a failed transaction keeps the lock
// and runs nothing until then. A session that cannot do that is closed.
func (b *readBarrier) openAll() {
	defer b.c.task.Restore(b.c.task.Shield())
	var holding []*Session
	for _, s := range b.sessions {
		opened, saved := b.savepointReleases[s]
		if opened != nil && !opened.Done {
			// The caller already has the first error.
			_ = s.Settle()
		}
		if saved && (opened == nil || !opened.Done) {
			_ = s.Settle()
			backend.Query(s.Backend, commit.UndoBarrierSQL+"; "+releaseBarrierSQL, backend.Discard)
			holding = append(holding, s)
		}
	}
	clear(b.savepointReleases)
	closeFailed(holding)
}

// closeFailed waits for the outstanding answers of sessions, and closes each session that reports an error.
func closeFailed(sessions []*Session) {
	for i, err := range backend.SettleEach(sessions) {
		if err != nil {
			sessions[i].Close()
		}
	}
}

// errHeldTooLong returns the serialization failure of a reader that has blocked multi-shard commits for limit without
// getting its snapshot on shard. fix becomes the error's hint.
func errHeldTooLong(shard string, limit time.Duration, fix string) error {
	return sqlerr.Refuse(sqlerr.Serialization, fix,
		"could not serialize access: commits on several shards have waited for %v, and shard %s has not taken its snapshot",
		limit, shard)
}
