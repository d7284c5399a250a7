package txn

import (
	"slices"

	"ringside/internal/each"
	"ringside/internal/evloop"
	"ringside/internal/sql/exec"
	"ringside/sidecar/pgwire/internal/backend"
)

// statementBarrier blocks other transactions' multi-shard commits while one statement under READ COMMITTED takes its
// snapshots on several shards. It implements exec.Barrier.
type statementBarrier struct {
	// readBarrier takes and releases, in the statement's sessions, the lock that blocks multi-shard commits.
	*readBarrier
	// bound maps each session that has been sent the statement's Bind to the sequence number of its next message. The
	// session has its snapshot once the server has answered all messages before that number.
	bound map[*Session]backend.Position
	// timer calls expire, which fails a statement that has blocked multi-shard commits for too long.
	timer *evloop.Timer
}

// ReadsConsistently reports whether a statement that reads several shards must see each multi-shard commit on all of
// them or on none, by means of its own. It must if ConsistentReads is on, unless the transaction already uses snapshots
// that were taken on all shards together.
func (e executor) ReadsConsistently() bool { return e.tx.m.cfg.ConsistentReads && !e.tx.snapshot.fixed }

// CloseBarrier takes, in each of the sessions, the lock that blocks multi-shard commits on its shard, and returns when
// no such commit is under way there. It first waits for the sessions' outstanding answers, and fails if it cannot get
// the locks within barrierLimits.timeout. The caller must call End on the result, which releases the locks.
func (e executor) CloseBarrier(on []exec.Session) (exec.Barrier, error) {
	tx := e.tx
	sessions := each.Map(on, func(s exec.Session) *Session { return s.(*Session) })
	// No shard may close its barrier while another one is busy with earlier messages. Those may wait for a prepared
	// branch. The home shard's Bind may also wait for a migration whose commit needs the barrier. Once that Bind has
	// its locks, no migration holds those tables on another shard, unless it is committing.
	busy := sessions
	if !slices.Contains(sessions, tx.current) {
		busy = append([]*Session{tx.current}, sessions...)
	}
	if err := settleAll(busy); err != nil {
		return nil, err
	}
	b := &statementBarrier{readBarrier: newReadBarrier(tx.c, sessions), bound: map[*Session]backend.Position{}}
	if _, err := b.close(); err != nil {
		return nil, err
	}
	b.timer = tx.m.deps.Runner.AfterFunc(b.limits.hold, b.expire)
	return b, nil
}

// Bound records that a session has just been sent the statement's Bind, at which it takes its snapshot, and has the
// server answer it.
func (b *statementBarrier) Bound(on exec.Session) {
	s := on.(*Session)
	b.bound[s] = s.Next()
	s.Flush()
}

// Open sends a session the request to release the lock that blocks multi-shard commits on its shard. Call it after
// sending the messages that take the statement's snapshot there. It does not wait.
func (b *statementBarrier) Open(on exec.Session) { b.open(on.(*Session)) }

// End releases the lock that blocks multi-shard commits, in each session that still holds it, and stops the timer that
// limits how long it is held. It may wait for the servers.
func (b *statementBarrier) End() {
	b.timer.Stop()
	b.openAll()
}

// expire fails the statement if a session has still not answered its Bind, and so may lack its snapshot. The event loop
// calls it once the statement has blocked multi-shard commits for the longest time allowed.
func (b *statementBarrier) expire() {
	for _, s := range b.sessions {
		if after, bound := b.bound[s]; s.client == b.c && s.Lost() == nil && (!bound || s.Answering() < after) {
			s.Fail(errHeldTooLong(s.Shard(), b.limits.hold, "Repeat the transaction. Under REPEATABLE READ, a write "+
				"or a cursor that joins home or reference tables with gathered rows can take any time."))
			b.c.task.Wake()
			return
		}
	}
}
