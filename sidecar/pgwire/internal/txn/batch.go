package txn

import (
	"errors"
	"time"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
)

// Batch is the state of the messages that one ReadyForQuery answers: a Query, or extended messages up to Sync. A client
// has one while it has something to do, and its memory is reused.
type Batch struct {
	Out       wire.Output
	Synced    bool // its last message has been read
	Last      bool // that is a Sync, and follows the present message
	Block     bool // it is a Query with several statements, which form one transaction
	Rewritten bool // a server has been sent another text than the client's, so a position in an error would mislead
	Pure      bool // its last statement, which is about to be sent, does nothing but read tables
	Missed    bool // its present statement has missed the cache of results, which the answer may fill
	// Waited adds up the waits for sessions and replicas. Whoever measures a statement resets it.
	Waited time.Duration
	// Locals are the settings of the statement that is about to be sent, if it is certain to give just those.
	Locals []plan.Setting

	c       *Client
	mark    mark
	retry   sqlerr.Retry
	checked time.Time // when the first ownership check was sent that has not been repeated; zero: none
	router  Router
	watch   *UniqueWatch // of the statement that is running, or that is left to the commit; nil: it needs none
	drawn   []filling    // by the last WithIDs
	// resetFailed says that a session has failed a reset that was not waited for, so the next attempt waits.
	resetFailed bool
	outage      outage
}

// mark is the point from which a batch can be repeated, on another shard if need be. It is valid while the client has
// seen nothing since, and nothing has happened that a rollback would not undo.
type mark struct {
	valid    bool
	prelude  int // steps of the transaction
	explicit bool
}

// Begin starts the next batch.
func (b *Batch) Begin() {
	b.Synced = false
	b.Block = false
	b.Rewritten = false
	b.retry = sqlerr.Retry{}
	b.checked = time.Time{}
	b.Last = false
	b.resetFailed = false
	b.outage = outage{}
	b.c.task.Cancelled = false
	b.Locals = nil
	b.c.sequences.BeginBatch()
}

// Recycle prepares b for any client. large says that it has worked on a large message, whose memory it must not keep.
func (b *Batch) Recycle(large bool) {
	if large {
		b.router = Router{}
	}
	b.c, b.router.c, b.router.scratch = nil, nil, wire.Spare(b.router.scratch)
	b.outage = outage{}
	b.Out.Reset(nil, nil)
}

// Router returns the router of the batch's statements.
func (b *Batch) Router() *Router { return &b.router }

// Mark marks the present point, if the transaction is still free to go to any shard. hasPortals says that the client
// has used portals in it.
func (b *Batch) Mark(hasPortals bool) {
	b.mark = mark{valid: true}
	b.Out.Mark()
	if tx := b.c.tx; tx != nil {
		b.mark.valid = !tx.pinned && !tx.failed && tx.abandoned == nil && (tx.explicit || !hasPortals)
		b.mark.prelude = len(tx.prelude.steps)
		b.mark.explicit = tx.explicit
	}
}

// Concluded follows Transaction.Conclude.
func (b *Batch) Concluded() {
	b.watch = nil
	b.Out.Admit()
}

// Unmark says that the batch has done something which cannot be repeated.
func (b *Batch) Unmark() { b.mark.valid = false }

// Repeatable reports whether the batch can be taken back to its mark.
func (b *Batch) Repeatable() bool { return b.mark.valid && !b.Out.Seen() }

// Rewind takes the transaction and the output back to the mark, if err allows that, and returns how long to wait before
// the messages are repeated. Otherwise it returns the error for the client.
func (b *Batch) Rewind(err error) (time.Duration, error) {
	c := b.c
	b.watch = nil
	b.Locals = nil
	if s := c.Session(); s != nil && !c.task.Gone {
		// An error of the sidecar may be ahead of one of the server, which then would have kept it from coming so far.
		if earlier := s.Settle(); earlier != nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
			err = earlier
		}
		if c.tx.wroteUnwrapped() {
			b.Unmark()
		}
		for _, s := range c.tx.sessions() {
			if s.resetFailed() && c.task.Interrupted() == nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
				b.resetFailed, err = true, sqlerr.Conflict(s.Shard(), "a session could not be reset: %v", err)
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
	if !again || !b.Repeatable() {
		return 0, err
	}
	if tx := c.tx; tx != nil {
		tx.rollback()
		tx.detach()
		tx.explicit = b.mark.explicit
		tx.wrapped = false
		tx.committing = false
		tx.pinned = false
		tx.prelude.truncate(b.mark.prelude)
		c.front.TransactionEnded()
	}
	if !b.Repeatable() {
		return 0, err
	}
	c.m.deps.Counts.Retries++
	b.Out.Retract()
	b.Synced = false
	b.Last = false
	b.Block = false
	return pause, nil
}

// Fail tells the client of err, and aborts the transaction as a server does.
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
	b.Unmark()
	switch {
	case tx == nil:
	case tx.explicit && !tx.committing:
		tx.Abort()
	default:
		tx.settings.undone = !tx.committing || report.Routine != "" // an error of the sidecar may follow the commit
		tx.rollback()
		_ = tx.end() // the client has its error
	}
}
