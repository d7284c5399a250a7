package commit

import (
	"fmt"
	"strconv"
	"time"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
)

// This file commits a plain transaction (package plain) by prepared statements alone. If it has changed no cached row,
// the sidecar sends
//
//	savepoint; the checks; commit
//
// under one Sync, with the last statement or at the client's COMMIT. Otherwise the checks stand for Rows.PrepareSQL,
// and COMMIT follows the poison. If a check fails, the server skips the rest, and the commit goes the long way from the
// savepoint. Behind the fence of package rest, the checks have often preceded the writes, and COMMIT goes alone.

// commitSavepointSQL begins Rows.PrepareSQL too. The row service rolls back to it to let a change of the ring pass.
const commitSavepointSQL = "savepoint ringside_commit"

var (
	commitSavepointStatement = wire.Own(commitSavepointSQL)
	commitStatement          = wire.Own("commit")
	immediateStatement       = wire.Own("set constraints all immediate")

	// unseenStatement follows a statement whose answer the sidecar has not seen. It stops the commit if that has
	// reported keys or noted unique values, or if the transaction is older than $1 milliseconds, unless that is 0. Its
	// ownership check must then be repeated, and it may have waited for a migration that changes its route.
	unseenStatement = wire.Own(`select ringside.stop(false)
where pg_catalog.current_setting('ringside.reported', true) operator(pg_catalog.<>) ''
or pg_catalog.current_setting('ringside.unique_rows', true) operator(pg_catalog.<>) ''
or $1::pg_catalog.int4 operator(pg_catalog.>) 0 and pg_catalog.clock_timestamp() operator(pg_catalog.>)
(pg_catalog.now() operator(pg_catalog.+) ($1 operator(pg_catalog.*) '1 millisecond'::pg_catalog.interval))`)

	// endWatchStatement stops the commit if a statement has noted unique values. Otherwise it ends the watch, so that the
	// shard refuses such a value from a deferred trigger.
	endWatchStatement = wire.Own(`select case
when pg_catalog.current_setting('ringside.unique_rows', true) operator(pg_catalog.<>) ''
then pg_catalog.concat(ringside.stop(false)) else pg_catalog.set_config('ringside.unique', 'over', true) end`)

	// holdStatement takes the lock of every writer within $1 milliseconds. limitStatement also sets the limits of step 3
	// of origin.Fleet.PrepareSQL.
	holdSQL = fmt.Sprintf(`pg_catalog.set_config('lock_timeout', $1, true),
pg_catalog.pg_advisory_xact_lock_shared(%d, 0)`, origin.LockGlobal)
	holdStatement  = wire.Own(`select ` + holdSQL)
	limitStatement = wire.Own(`select pg_catalog.set_config('statement_timeout', $1, true),
pg_catalog.set_config('idle_in_transaction_session_timeout', $1, true), ` + holdSQL)

	// viewStatement has the result of ringside.prepare_commit. Its snapshot is younger than the lock.
	viewStatement = wire.Own(`select pg_catalog.concat(v.name, pg_catalog.current_setting('ringside.unreported', true))
from ringside.held_view v`)
)

const (
	stoppedFor = time.Minute
	maxStopped = 4096
)

// stoppedShapes has the shapes of statements that were lately stopped while they ran, as one that changes a unique
// value is. Until the given times the commit waits for their answers, since a check that fails costs a round trip.
type stoppedShapes map[*plan.Statement]time.Time

func (s stoppedShapes) add(st *plan.Statement, now time.Time) {
	if len(s) >= maxStopped {
		clear(s)
	}
	if st != nil && st.Cacheable {
		s[st] = now.Add(stoppedFor)
	}
}

// span is the messages from one position up to another.
type span struct{ from, until backend.Position }

func (s span) has(at backend.Position) bool { return at >= s.from && at < s.until }

// commitAtOnce sends COMMIT behind whatever the session is running. stopped says that a check has kept the transaction
// open, and that undoChecks must follow.
func (r *run) commitAtOnce(b *Branch, way Way) (stopped bool, err error) {
	var checks span
	running := b.Busy()
	if way == BehindChecks {
		b.behindChecks = true
		checks = r.sendChecksAtOnce(b, running)
	} else if way == IfUnwritten {
		checks = r.sendUnwrittenCheck(b, running)
	}
	commit := b.Next()
	b.TakeTag()
	b.unconfirmed = false
	switch {
	case b.Failed(): // SendRecheck has failed it
	case way != Plainly:
		b.Post(commitStatement, wire.NoArguments)
	default:
		backend.Query(b.Backend, "commit", backend.Discard)
	}
	committed := b.Next()
	sent := committed > commit
	if len(r.Branches) == 1 && sent {
		b.SendAfterCommit()
	}
	err = b.Settle()
	b.behindChecks = false
	fault := b.Fault()
	skippedCommit := fault.Told && fault.At < commit
	switch {
	case err == nil && b.TakeTag() == "ROLLBACK":
		err = sqlerr.ErrFailedTransaction
	case err == nil, sent && fault.At >= committed: // only a statement of SendAfterCommit has failed
		r.result.Plain = way == BehindChecks
		err = r.afterCommit(b)
	case b.Lost() != nil && sent && !skippedCommit && way != IfUnwritten: // which has no change to lose
		r.result.Final = true
		err = outcomeUnknown(b.Lost())
	case r.wasStopped(b, checks, running, err):
		return true, nil
	default:
		err = r.refused(b, err)
	}
	return false, err
}

// sendChecksAtOnce returns the checks whose failure the long way may cure. A guard that is pending fires at COMMIT.
func (r *run) sendChecksAtOnce(b *Branch, running bool) (checks span) {
	unseen := running && (r.Watched || !b.Vouched)
	rechecks := r.reliesOnReads(b)
	holds := r.FiresGuard || rechecks && !b.AtRest
	if unseen || holds || b.MayStop() {
		b.Post(commitSavepointStatement, wire.NoArguments)
	}
	checks.from = b.Next()
	b.SendPlainChecks()
	if unseen {
		b.Post(unseenStatement, wire.BinaryArguments(wire.Int4(r.maxAge())))
	}
	b.AskDrawnIDs(true)
	if holds {
		b.hold(holdStatement, r.cfg.WriteTimeout)
	}
	checks.until = b.Next()
	if rechecks {
		b.SendRecheck()
	}
	return checks
}

// maxAge returns the argument of unseenStatement.
func (r *run) maxAge() uint32 {
	if !r.Spread && r.Checked.IsZero() {
		return 0
	}
	return uint32(r.cfg.MaxAge.Milliseconds())
}

// preparePlainly sends what stands for Rows.PrepareSQL, and returns the checks whose failure the long way may cure.
func (r *run) preparePlainly(b *Branch) (checks span) {
	b.Post(commitSavepointStatement, wire.NoArguments)
	checks.from = b.Next()
	b.SendPlainChecks()
	if r.Watched {
		b.Post(endWatchStatement, wire.NoArguments)
	}
	b.hold(limitStatement, r.cfg.WriteTimeout)
	b.Post(immediateStatement, wire.NoArguments) // so that COMMIT waits for no row, and ends before the poison does
	checks.until = b.Next()
	b.Run(viewStatement, wire.NoArguments, backend.Collect)
	return checks
}

// wasStopped reports whether the commit goes the long way after the error of a session that has settled. It does after
// nearly any of a check. The exceptions would wait as long again, or would hide a deadlock that the server has broken.
func (r *run) wasStopped(b *Branch, checks span, running bool, err error) bool {
	if err == nil || b.Lost() != nil || !checks.has(b.Fault().At) || r.Task.Interrupted() != nil {
		return false
	}
	state := sqlerr.StateOf(err)
	if sqlerr.IsConflict(err) || state == sqlerr.LockNotAvailable || state == sqlerr.Deadlock {
		return false
	}
	b.NoteStopped()
	if running {
		r.stopped.add(r.Last, r.deps.Runner.Now())
	}
	return true
}

// undoChecks begins the long way for a transaction that was stopped.
func (r *run) undoChecks(b *Branch) error {
	if err := b.Exec("rollback to " + commitSavepointSQL); err != nil {
		return err
	}
	return r.Checks.AfterStop(b.Shard())
}

// hold sends holdStatement or limitStatement.
func (b *Branch) hold(st *wire.Statement, limit time.Duration) {
	b.holding.from = b.Next()
	b.Post(st, wire.BinaryArguments(strconv.AppendInt(nil, max(1, limit.Milliseconds()), 10)))
	b.holding.until = b.Next()
}

// WaitsForCluster reports whether the message at a position takes the lock that moves and changes of the ring take too.
func (s *State) WaitsForCluster(at backend.Position) bool { return s.holding.has(at) }

// CommitIsSent reports whether the session has been sent a COMMIT behind checks, which the sidecar cannot hold back.
func (s *State) CommitIsSent() bool { return s.behindChecks }

// sendWithTriggers sends statements of the long way that fire the deferred triggers. All triggers are on first, since
// one of another table may write any row.
func (b *Branch) sendWithTriggers(sql string) {
	b.SendTriggersOn()
	backend.Query(b.Backend, sql, backend.Collect)
}

// afterCommit follows a COMMIT that the sidecar has not been able to hold back.
func (r *run) afterCommit(b *Branch) (err error) {
	r.result.Final = true
	r.result.AtOnce = true
	r.result.Surveyed = true
	if b.HasReported() { // COMMIT itself has written, for a held cursor, or a function has reset the shard's count
		err = r.invalidateCommitted(b)
	}
	if unconfirmed := b.takeUnconfirmed(); unconfirmed != nil { // a request to cancel has come too late
		return outcomeUnknown(unconfirmed)
	}
	return err
}
