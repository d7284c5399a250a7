package origin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
)

// A sidecar's write takes LockGlobal and then its row. A SQL transaction takes them in the other order. So a change of
// the view, or a cut-over, can close a cycle:
//
//  1. A SQL transaction has changed a row.
//  2. A write takes LockGlobal shared, and waits for that row.
//  3. The change queues for LockGlobal.
//  4. The transaction's commit waits behind the change, or for the view that the change is to bring.
//
// The change times out first, and while the row keeps being written, every further attempt meets the same cycle. This
// file breaks it. Once a poll has found LockGlobal contended, writes yield: they wait for rows in short attempts, each
// of which releases LockGlobal. They do not always, because each attempt loses its place in the row's queue and leaves
// an error in the server's log.

const (
	// yieldAfter is a yielding write's lock_timeout. A write may wait for two locks of one row, and both waits must end
	// while a change is queued.
	yieldAfter = 50 * time.Millisecond
	// contentionMemory is how long writes yield. It outlasts the longest pause between a mover's attempts.
	contentionMemory = 15 * time.Second
	// overdueWait is several times the longest lock_timeout with which a change queues for LockGlobal.
	overdueWait = 5 * queuedTime
)

// uncontendedSQL is a boolean expression that is false while a session has LockGlobal exclusively, or queues for that.
var uncontendedSQL = fmt.Sprintf("pg_try_advisory_xact_lock_shared(%d, 0)", LockGlobal)

// yieldingLockSQL lowers the timeout only after the fence's locks, so that a write keeps its place behind the change.
var yieldingLockSQL = lockSQL + `, set_config('lock_timeout', '` + milliseconds(yieldAfter) + `', true)`

// cancelOverdueSQL cancels the statements of this role that have queued for the exclusive LockGlobal for too long.
var cancelOverdueSQL = fmt.Sprintf(`select count(pg_catalog.pg_cancel_backend(l.pid))
from pg_catalog.pg_locks l join pg_catalog.pg_stat_activity a on a.pid = l.pid
where l.locktype = 'advisory' and (l.classid, l.objid, l.objsubid) = (%d, 0, 2) and l.mode = 'ExclusiveLock'
and not l.granted and a.datname = pg_catalog.current_database() and a.usename = session_user and %s`,
	LockGlobal, olderSQL("l.waitstart", fmt.Sprint(overdueWait.Seconds())))

// writesYield reports whether a write that begins now must yield.
func (p *pool) writesYield() bool {
	at := p.contendedAt.Load()
	return at != nil && time.Since(*at) < contentionMemory && p.cfg.LockTimeout > yieldAfter
}

// hasYielded reports whether err is the end of a yielding write's attempt, and LockTimeout leaves time for another.
// NOWAIT in a trigger gives the same code, but sooner.
func (t *Tx) hasYielded(err error) bool {
	return t.yields && code(err) == codeLockNotAvailable && !errors.Is(err, shard.ErrOutcomeUnknown) &&
		time.Since(t.sent) >= yieldAfter && time.Since(t.acquired)+yieldAfter < t.pool.cfg.LockTimeout
}

// noteContention takes a poll's finding. One poll may meet any change, so only the next one looks at pg_locks.
func (q *poller) noteContention(ctx context.Context, conn *pgx.Conn, contended bool) {
	again := q.contended
	if q.contended = contended; !contended {
		return
	}
	q.pool.contendedAt.Store(new(time.Now()))
	if again {
		q.pool.cancelOverdue(ctx, conn)
	}
}

// cancelOverdue does what a change's lock_timeout has failed to. PostgreSQL's timeouts and its deadlock check go by the
// wall clock. If that is set back during the cycle above, all writers of the shard would wait until it has caught up.
// Every sidecar looks, since the one that has queued may be dead.
func (p *pool) cancelOverdue(ctx context.Context, conn *pgx.Conn) {
	var cancelled int
	switch err := conn.QueryRow(ctx, cancelOverdueSQL).Scan(&cancelled); {
	case err != nil && ctx.Err() == nil && !conn.IsClosed(): // the next poll reports a lost shard
		p.log.Warn("looking for changes that have outlasted their lock_timeout", "shard", p.name, "error", err)
	case cancelled > 0:
		p.log.Warn("cancelled a change that held up writers beyond its lock_timeout; has the shard's clock been set?",
			"shard", p.name, "sessions", cancelled)
	}
}
