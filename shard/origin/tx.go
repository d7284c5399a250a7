package origin

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/keyspace"
)

const (
	// raceAttempts is how often a write is tried while others insert and delete its row.
	raceAttempts = 4
	// mostRebuilds is how many migrations a write outlasts on one session.
	mostRebuilds = 8
)

// ending is how the caller has decided to end a Tx.
type ending uint8

const (
	endCommit ending = iota
	endCommitWithOutbox
	endRollback
)

// Tx is a write whose statement has been sent and which is not committed. It holds a session until one of Commit,
// CommitWithOutbox and Rollback ends it; a further call returns pgx.ErrTxClosed. The caller must end it well within
// WriteTimeout, since the shard ends a transaction that idles longer. It is for one goroutine.
//
// A Tx repeats its transaction in four cases, in which nothing has been written. If the caller has chosen the ending
// by then, the repetition ends the same way.
//
//   - The statement was built or prepared for a table that has changed: up to mostRebuilds times per session.
//   - The session turns out to be dead before COMMIT is sent, or on a standby: once, on another session.
//   - Another writer has inserted the row at the same time, or a trigger has kept it out: up to raceAttempts
//     transactions.
//   - It has stopped waiting for a lock to let a change of the view pass (contention.go): until LockTimeout.
type Tx struct {
	write
	ctx   context.Context // of Begin; it ends only the wait for a session
	ended bool
	pass  *Pass

	retriedSession bool
	cascadeTaken   bool // the caller relies on the result of Cascade

	// Of the present session.
	acquired time.Time
	rebuilds int
	races    int // of the present statement
}

// Begin takes a session and sends BEGIN, the shard's fence for view v (promise P4) and the statement of op. It does not
// wait for the answers, so the caller can work while the shard does, and a refusal by the shard is reported by the
// method that ends the Tx. Nothing is visible before that.
//
// Begin uses up the pass. On error nothing is held and nothing is written; the errors are those of Tx.Commit. ctx ends
// only the wait for a session, but it also does so for a repetition, so it should live until the Tx has ended.
func (s *Pass) Begin(ctx context.Context, v shard.View, op keyspace.Op) (*Tx, error) {
	t := &Tx{write: write{pool: s.pool, view: v, op: op, watch: s.watch, called: time.Now()}, ctx: ctx, pass: s}
	s.tx = t
	if err := t.acquire(&s.permit, s.pool.cfg.writeLimit()); err != nil {
		return nil, err
	}
	if err := t.start(); err != nil {
		return nil, err
	}
	t.aliases = t.statement.table.family.aliases(&t.op.Key)
	return t, nil
}

// Aliases returns the keys that the row has in other keyspaces on its table. The caller must invalidate their copies
// like those of the written key; CommitWithOutbox adds them to the outbox too.
func (t *Tx) Aliases() []keyspace.Key { return t.aliases }

// Commit sends COMMIT and reads all answers, so that a write waits for the shard once.
//
// After these errors nothing is written: *shard.StaleViewError, shard.ErrNotOwner, shard.ErrFrozen,
// shard.ErrOverloaded, shard.ErrLocked, shard.ErrCatalogsUnread, *shard.BadRowError, *shard.DownError and that of
// Begin's context. The exception is a *shard.DownError that wraps shard.ErrOutcomeUnknown: the connection broke after
// COMMIT was sent.
func (t *Tx) Commit() (keyspace.Outcome, error) { return t.end(endCommit) }

// CommitWithOutbox is Commit that also adds the row to the shard's outbox, in the same transaction. If the outbox does
// not take it, nothing is written, and the error wraps shard.ErrNotOwner.
func (t *Tx) CommitWithOutbox() (keyspace.Outcome, error) { return t.end(endCommitWithOutbox) }

// Rollback writes nothing. It returns reason, unless the write has failed at the shard: that error comes first.
func (t *Tx) Rollback(reason error) error {
	if _, err := t.end(endRollback); err != nil {
		return err
	}
	return reason
}

// end finishes the transaction that has been sent, and repeats it as long as that is called for.
func (t *Tx) end(how ending) (keyspace.Outcome, error) {
	if t.ended {
		return keyspace.Outcome{}, pgx.ErrTxClosed
	}
	t.ended = true
	for {
		err := t.finish(how)
		if err == nil {
			t.release()
			if how == endRollback || t.refused != nil {
				return keyspace.Outcome{}, t.refused
			}
			return t.outcome, nil
		}
		if err := t.restart(err); err != nil {
			return keyspace.Outcome{}, err
		}
		if t.cascadeTaken && t.awaits() && how != endRollback {
			t.cleanUp()
			t.release()
			return keyspace.Outcome{}, ErrCascadeUnknown
		}
	}
}

// restart sends a transaction again that has failed with cause, if that may help. On error the session is released.
func (t *Tx) restart(cause error) error {
	if err := t.retry(cause); err != nil {
		return err
	}
	return t.start()
}

// abort ends a Tx that has not been ended, without reading the answers.
func (t *Tx) abort() {
	if !t.ended {
		t.ended = true
		t.cleanUp()
		t.release()
	}
}

// start builds the statement if there is none, and sends the transaction. On error the session has been released.
func (t *Tx) start() error {
	for {
		err := t.build(t.rebuilds > 0)
		switch unread, waits := errors.AsType[*unreadError](err); {
		case waits: // the other half of its time is for the write itself
			err = t.withoutSession(func() error { return unread.await(t.ctx, t.called.Add(t.pool.cfg.WriteTimeout/2)) })
		case errors.Is(err, errUncompared):
			err = t.withoutSession(func() error { return t.pool.copies.compare(t.ctx, t.draws) })
		case err != nil:
			err = t.retrySession(err)
		default:
			if err = t.send(); err == nil {
				return nil
			}
			err = t.retry(err)
		}
		if err != nil {
			return err
		}
	}
}

// withoutSession releases the session, calls wait, and takes another one. On error the write has none.
func (t *Tx) withoutSession(wait func() error) error {
	t.release()
	if err := wait(); err != nil {
		return err
	}
	left := t.pool.cfg.writeLimit() - time.Since(t.called) // see retrySession
	if left <= Grace {
		return t.pool.sessions.ShedLate(1)
	}
	permit, err := t.pool.sessions.Admit(t.ctx, pgpool.Request)
	if err != nil {
		return err
	}
	return t.acquire(&permit, left)
}

// retry handles the error of a transaction. Like retrySession, it returns nil if the transaction is to be started
// again. Otherwise it releases the session and returns the error for the caller.
func (t *Tx) retry(err error) error {
	_, unprobed := errors.AsType[*UniqueRefusal](err)
	switch judged := verdictOf(err); {
	case unprobed: // it has the SQLSTATE of an outdated plan
	case t.hasYielded(err):
		t.executed = false // the shard has rolled back, also if a deferred trigger was waiting
		return nil
	case t.executed: // the error comes from the outbox, or from a deferred trigger at COMMIT
	case judged == verdictUnwritten && t.races+1 < raceAttempts:
		t.races++
		return nil
	case isOutdated(err) && (!t.settled || judged == verdictOutdated) && t.rebuilds < mostRebuilds:
		if code(err) == codeFeature || code(err) == codeNoStatement {
			if err := unprepare(t.session.ctx, t.session.Conn()); err != nil {
				return t.retrySession(err)
			}
		}
		t.statement, t.rebuilds, t.races = nil, t.rebuilds+1, 0
		return nil
	}
	if stale, ok := errors.AsType[*shard.StaleViewError](translate(t.pool.name, err)); ok {
		t.pool.word.mentioned(t.pool, stale.View, t.acquired)
	}
	return t.retrySession(t.explain(err))
}

// retrySession releases the session on which the write has failed with cause, and takes another one if that may help.
func (t *Tx) retrySession(cause error) error {
	err := t.pool.failure(cause, t.session.limit)
	t.pass.lockedOut = errors.Is(err, shard.ErrLocked)
	t.release()
	// The second session gets only the time that is left, so that both together stay within Config.WriteBound.
	left := t.pool.cfg.writeLimit() - time.Since(t.called)
	if t.retriedSession || t.executed || !lostOnce(cause) || left <= Grace {
		return err
	}
	t.retriedSession = true
	permit, err := t.pool.sessions.Admit(t.ctx, pgpool.Request)
	if err != nil {
		return err
	}
	return t.acquire(&permit, left)
}

// acquire exchanges a permit for a session on which the write may take limit.
func (t *Tx) acquire(permit *pgpool.Permit, limit time.Duration) error {
	session, err := permit.Acquire(t.ctx, limit)
	if err != nil {
		return t.pool.acquireError(err, limit)
	}
	if t.session, err = t.pool.checkOut(t.ctx, session, limit); err != nil {
		return err
	}
	t.acquired, t.statement, t.rebuilds, t.races = time.Now(), nil, 0, 0
	return nil
}

func (t *Tx) release() {
	since(t.pool.timings.write, t.acquired)
	t.session.release()
}
