package txn

import (
	"errors"
	"time"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
)

// Batch is the state of the messages that one ReadyForQuery answers: a Query, or extended messages up to Sync. It is
// the unit of a retry. A client has a Batch only while it has something to do, and other clients reuse the memory.
type Batch struct {
	// Out buffers the answers for the client, so that a retry can take back those that have not been sent.
	Out wire.Output
	// Synced is true once the batch's last message has been read: its Sync, Query or FunctionCall. A retry clears it.
	Synced bool
	// SyncIsNext is true if the Execute of a SET or RESET is directly followed by the Sync that ends the batch. It is
	// not set for other statements.
	SyncIsNext bool
	// MultiStatement is true if the batch is a Query with several statements, which form one implicit transaction.
	MultiStatement bool
	// Rewritten is true if a server has been sent other SQL than the client wrote. The position in an error would then
	// mislead, and is left out.
	Rewritten bool
	// OnlyReadsTables is true if a lookup in the result cache has shown that the statement about to be sent does
	// nothing but read tables. Running it then does not bar the rest of the transaction from that cache.
	OnlyReadsTables bool
	// MissedCache is true if the present statement's result, or at a Parse its parameter types and columns, was not in
	// the result cache and may be stored there. A session that is taken meanwhile is reset if a function may have
	// changed its settings.
	MissedCache bool
	// Waited is the time spent waiting for sessions and replicas since the last lookup in the result cache. It is left
	// out of the duration that is stored with a cached result, but not out of the statement's time in the statistics.
	Waited time.Duration
	// Locals are the transaction-local settings that the statement about to be sent will make. It is nil unless the
	// statement is certain to make exactly those.
	Locals []plan.Setting

	// c is the client that uses the batch, or nil after Recycle.
	c *Client
	// mark is the point in the transaction to which the batch is rolled back before its messages are retried.
	mark mark
	// retry has the backoff between the batch's attempts after conflicts, the errors of routing by an outdated topology
	// or schema. It also has the shard to which such an error has redirected the batch.
	retry sqlerr.Retry
	// oldestCheckSent is when the batch first sent a check that a shard owns a statement's rows, or zero if it has sent
	// none. Rows can move to another shard meanwhile, so a check that is older than recheckAfter is repeated before the
	// client is answered. That repetition clears the field, and so does leaving or giving back the current session.
	oldestCheckSent time.Time
	// router chooses the shard and the session for each of the batch's statements.
	router Router
	// watch checks across shards the unique values that the running statement writes. It stays set if that check is
	// left to the commit, and is nil if the statement needs none.
	watch *UniqueWatch
	// filledColumns lists the columns for which the last call of Router.WithIDs has allocated ids, each with its lowest
	// id.
	filledColumns []generatedColumn
	// resetFailed is true if a pooled session has failed the statements that clear it for this client, and the batch
	// had not waited for them. The next attempt then waits for each such reset.
	resetFailed bool
	// outage is what the batch has learnt of unreachable shards, so that a retry can avoid them.
	outage outage
}

// mark is the point from which a batch can be retried, on another shard if need be. A retry also requires that the
// client has seen no output since that point.
type mark struct {
	// valid is true while the batch can be retried: a rollback would undo everything that it has done since the point
	// from which the retry would start.
	valid bool
	// stepCount is how many statements for replay in each session (BEGIN, SET, savepoints) the transaction had recorded
	// at the point from which a retry starts.
	stepCount int
	// explicit is true if the client was inside its own transaction block at the point from which a retry starts.
	explicit bool
}

// Begin clears the state of the last batch, and any request to cancel it. Call it before a batch's first message.
func (b *Batch) Begin() {
	b.Synced = false
	b.MultiStatement = false
	b.Rewritten = false
	b.retry = sqlerr.Retry{}
	b.oldestCheckSent = time.Time{}
	b.SyncIsNext = false
	b.resetFailed = false
	b.outage = outage{}
	b.c.task.Cancelled = false
	b.Locals = nil
	b.c.sequences.BeginBatch()
}

// Recycle detaches b from its client, so that any client can use it next. large is true if b has handled a large
// message, in which case the buffers for analyzing and routing statements are freed too.
func (b *Batch) Recycle(large bool) {
	if large {
		b.router = Router{}
	}
	b.c = nil
	b.router.c = nil
	b.router.scratch = wire.Spare(b.router.scratch)
	b.outage = outage{}
	b.Out.Reset(nil, nil)
}

// Router returns the router, which chooses the shard and the session for each of the batch's statements.
func (b *Batch) Router() *Router { return &b.router }

// Mark makes the present point in the transaction and in the output the one to which a retry of the batch goes back. No
// retry is possible if the transaction has failed, or is bound to its sessions, as by a write, a lock, or a read that
// was routed to a particular shard inside a transaction block. hasPortals is true if the client has used portals in the
// transaction, which rules out a retry outside a transaction block.
func (b *Batch) Mark(hasPortals bool) {
	b.mark = mark{valid: true}
	b.Out.Mark()
	if tx := b.c.tx; tx != nil {
		b.mark.valid = !tx.pinned && !tx.failed && tx.abandoned == nil && (tx.explicit || !hasPortals)
		b.mark.stepCount = len(tx.replayed.steps)
		b.mark.explicit = tx.explicit
	}
}

// Concluded ends a batch that has succeeded. It forgets the finished search for duplicates of the written unique values
// on other shards, and lets the client have the output that was held back for it. Call it after Transaction.Conclude.
func (b *Batch) Concluded() {
	b.watch = nil
	b.Out.Admit()
}

// ForbidRetry rules out a retry of the batch's messages, until Mark sets a new point to retry from. Call it when the
// batch does something that a rollback would not undo, or that must not happen twice.
func (b *Batch) ForbidRetry() { b.mark.valid = false }

// Retryable reports whether the batch can still be retried from the point that Mark has set: a rollback would undo all
// that it has done since, and the client has seen none of its output.
func (b *Batch) Retryable() bool { return b.mark.valid && !b.Out.Seen() }

// Rewind prepares a retry after err, if the batch can be retried and err is a conflict (routing by an outdated topology
// or schema), a failed reset of a pooled session, or an avoidable outage. Conflicts are retried for at most QueryWait.
// Rewind rolls the sessions back, takes the transaction and the output back to the point that Mark has set, and returns
// how long to wait before the messages are handled again. If there is to be no retry, it returns the error for the
// client, which may be the server's error for an earlier message.
func (b *Batch) Rewind(err error) (time.Duration, error) {
	c := b.c
	b.watch = nil
	b.Locals = nil
	if s := c.Session(); s != nil && !c.task.Gone {
		// The server's error for an earlier message may still be outstanding. That error takes precedence, since one
		// server would not have got as far as err.
		if earlier := s.Settle(); earlier != nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
			err = earlier
		}
		if c.tx.wroteUnwrapped() {
			b.ForbidRetry()
		}
		for _, s := range c.tx.sessions() {
			if s.resetFailed() && c.task.Interrupted() == nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
				b.resetFailed = true
				err = sqlerr.Conflict(s.Shard(), "a session could not be reset: %v", err)
			}
			if s.resetFailed() {
				s.Close()
			}
		}
	}
	pause := time.Duration(0)
	again := b.avoidOutage(err)
	if sqlerr.IsConflict(err) {
		c.m.deps.Suspect()
		pause, again = b.retry.Next(err, c.m.now(), c.m.cfg.QueryWait)
	}
	if !again || !b.Retryable() {
		return 0, err
	}
	if tx := c.tx; tx != nil {
		tx.rollback()
		tx.detach()
		tx.explicit = b.mark.explicit
		tx.wrapped = false
		tx.committing = false
		tx.pinned = false
		tx.replayed.truncate(b.mark.stepCount)
		c.front.TransactionEnded()
	}
	if !b.Retryable() {
		return 0, err
	}
	c.m.deps.Counts.Retries++
	b.Out.Retract()
	b.Synced = false
	b.SyncIsNext = false
	b.MultiStatement = false
	return pause, nil
}

// Fail writes err to the client's output, rules out a retry, and aborts the transaction as a server does. A transaction
// block stays open in the failed state, unless its COMMIT has failed. Any other transaction is rolled back and ended.
// The client gets a refusal in place of err if a user's function may have failed for lack of other shards' rows.
func (b *Batch) Fail(err error) {
	tx := b.c.tx
	report := sqlerr.ForClient(b.c.auditFailure(err))
	if b.Rewritten && report.Position > 0 {
		report.Position = 0
	}
	if report.Code == sqlerr.CommitInside && tx != nil && tx.wrapped && !tx.explicit {
		report.Hint = "Code can commit only on a cluster with one shard, if its CALL or DO is sent alone and without BEGIN. " +
			"Commit from the client instead."
	}
	b.c.sequences.FailBatch()
	b.Out.Admit()
	b.Out.TakePending()
	b.Out.Write(wire.AppendReport(nil, sqlerr.SeverityError, report))
	b.ForbidRetry()
	switch {
	case tx == nil:
	case tx.explicit && !tx.committing:
		tx.Abort()
	default:
		// Only a server's error, which has a routine, proves that a commit has failed. One of the sidecar's may come
		// after the commit.
		tx.settings.undone = !tx.committing || report.Routine != ""
		tx.rollback()
		// The client already has an error.
		_ = tx.end()
	}
}
