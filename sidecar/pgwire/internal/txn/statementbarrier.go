package txn

import (
	"slices"

	"ringside/internal/each"
	"ringside/internal/evloop"
	"ringside/internal/sql/exec"
	"ringside/sidecar/pgwire/internal/backend"
)

// statementBarrier keeps commits on several shards out while one statement under READ COMMITTED takes its snapshots. It
// implements exec.Barrier.
type statementBarrier struct {
	// readBarrier takes and releases, in the statement's sessions, the lock that keeps commits on several shards out.
	*readBarrier
	// bound maps each session that has been sent the statement's Bind to the position after that Bind. The session has
	// its snapshot once the answers have reached that position.
	bound map[*Session]backend.Position
	// timer fails the statement, by expire, when it has kept commits on several shards out for too long.
	timer *evloop.Timer
}

// NeedsBarrier reports whether a statement that reads several shards must keep commits out while it takes its
// snapshots. It must if consistent reads are on, and the transaction has no common snapshot.
func (e executor) NeedsBarrier() bool { return e.tx.m.cfg.ConsistentReads && !e.tx.snapshot.fixed }

// CloseBarrier waits until no commit on several shards is under way on the shards of the sessions, and keeps further
// ones out. The caller must call End on the result.
func (e executor) CloseBarrier(on []exec.Session) (exec.Barrier, error) {
	tx := e.tx
	if err := needsFormat3(tx.m.topology()); err != nil {
		return nil, err
	}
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

// Open lets the commits on a session's shard go on, once the server has run what it was sent. It does not wait.
func (b *statementBarrier) Open(on exec.Session) { b.open(on.(*Session)) }

// End stops the timer, and lets commits go on wherever the statement still keeps them out. It may wait for the servers.
func (b *statementBarrier) End() {
	b.timer.Stop()
	b.openAll()
}

// expire fails the statement if a session has still not answered its Bind, so that commits are kept out no longer. The
// event loop calls it when the timer fires.
func (b *statementBarrier) expire() {
	for _, s := range b.sessions {
		if after, bound := b.bound[s]; s.client == b.c && s.Lost() == nil && (!bound || s.Answering() < after) {
			s.Fail(errHeldTooLong(s.Shard(), b.limits.hold, "Repeat the transaction. Under REPEATABLE READ, a query "+
				"that joins home or reference tables with gathered rows can take any time."))
			b.c.task.Wake()
			return
		}
	}
}
