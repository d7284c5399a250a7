package txn

import (
	"slices"

	"ringside/internal/each"
	"ringside/internal/evloop"
	"ringside/internal/sql/exec"
	"ringside/sidecar/pgwire/internal/backend"
)

// statementBarrier is the barrier of one statement under READ COMMITTED. It implements exec.Barrier.
type statementBarrier struct {
	*readBarrier
	bound map[*Session]backend.Position // follows the statement's Bind
	timer *evloop.Timer
}

func (e executor) NeedsBarrier() bool { return e.tx.m.cfg.ConsistentReads && !e.tx.snapshot.fixed }

func (e executor) CloseBarrier(on []exec.Session) (exec.Barrier, error) {
	tx := e.tx
	if err := needsFormat3(tx.m.topology()); err != nil {
		return nil, err
	}
	sessions := each.Map(on, func(s exec.Session) *Session { return s.(*Session) })
	// No shard may close its barrier while another is busy with what was sent before. That may wait for a prepared
	// branch, or, as the home shard's Bind, for a migration whose commit needs the barrier. Once the Bind has its locks,
	// no migration holds those tables on another shard, unless it is committing.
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

func (b *statementBarrier) Bound(on exec.Session) {
	s := on.(*Session)
	b.bound[s] = s.Next()
	s.Flush()
}

func (b *statementBarrier) Open(on exec.Session) { b.open(on.(*Session)) }

func (b *statementBarrier) End() {
	b.timer.Stop()
	b.openAll()
}

// expire fails the statement if it still keeps commits out. It is called by the loop.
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
