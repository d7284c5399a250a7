package pgwire

import (
	"errors"
	"time"

	"ringside/internal/wait"
	"ringside/shard"
)

const (
	// maxRepeatable is how much input is kept so that a batch can be repeated, unless it is one message.
	maxRepeatable = 1 << 20
	// The pause before a batch is repeated doubles from the first of these to the second.
	firstPause = 2 * time.Millisecond
	lastPause  = 100 * time.Millisecond
	// maxRedirects is how many shards in a row may name another owner before the worker pauses.
	maxRedirects = 3
)

// batch is the state of the messages that one ReadyForQuery answers: a Query, or extended messages up to Sync.
type batch struct {
	synced    bool // its last message has been read
	block     bool // it is a Query with several statements, which form one transaction
	rewritten bool // a server has been sent another text than the client's, so a position in an error would mislead
	mark      mark
	retry     retry
	checked   time.Time // when the first ownership check was sent that has not been repeated; zero: none
}

// mark is the point from which a batch can be repeated, on another shard if need be. It is valid while the client has
// seen nothing since, and nothing has happened that a rollback would not undo.
type mark struct {
	valid    bool
	input    int // offset
	version  int // of the client's statements
	prelude  int // steps of the transaction
	explicit bool
}

// retry is the state of a batch that has met a move.
type retry struct {
	since    time.Time
	pause    time.Duration
	hops     int
	from, to string // the keys that the map places on one shard are tried on the other
}

// next decides how long to wait before the batch is repeated after err, and where. It reports false once maxWait has
// passed since the first conflict.
func (r *retry) next(err error, now time.Time, maxWait time.Duration) (pause time.Duration, again bool) {
	if r.since.IsZero() {
		r.since = now
	}
	if now.Sub(r.since) >= maxWait {
		return 0, false
	}
	moved, ok := errors.AsType[*conflictError](err)
	if ok && moved.byCheck && moved.cause.Code == stateNotOwner && moved.cause.Detail != "" && r.hops < maxRedirects {
		if r.hops++; r.from == "" {
			r.from = moved.shard
		}
		r.to = moved.cause.Detail
		return 0, true
	}
	r.from, r.to, r.hops = "", "", 0
	r.pause = wait.Backoff(r.pause, firstPause, lastPause)
	return r.pause, true
}

// runBatch serves one batch.
func (w *worker) runBatch() {
	c := w.c
	w.batch, c.cancelled, c.requested = batch{}, false, w.e.loop.Now()
	w.in.discardRead()
	w.setMark()
	err := w.attempt()
	for err != nil {
		if err = w.prepareRetry(err); err != nil {
			w.fail(err)
			break
		}
		err = w.attempt()
	}
	c.statements.commit()
	if w.batch.synced {
		w.e.counts.queryTime += w.e.loop.Now().Sub(c.requested)
		w.out.confirm()
		w.deliverNotifications()
		w.ready()
	}
}

func (w *worker) ready() {
	if w.c.mayBeOutdated {
		w.reportParameters()
	}
	var space [headerSize + 1]byte
	w.out.write(append(appendHeader(space[:0], msgReady, 1), w.c.tx.status()))
	w.out.release()
}

// attempt handles the messages from the mark to the end of the batch.
func (w *worker) attempt() error {
	for !w.batch.synced {
		m, err := w.next()
		if err == nil {
			err = w.handle(m)
		}
		if err != nil {
			return err
		}
		if w.c.tx == nil && !w.batch.synced && len(w.in.unread()) == 0 && len(w.out.held) == 0 {
			return nil // nothing is under way, as after Flush or the rest of a failed COPY
		}
	}
	return w.conclude()
}

func (w *worker) handle(m message) error {
	switch m.kind() {
	case msgQuery:
		return w.query(m)
	case msgParse:
		return w.parse(m)
	case msgBind:
		return w.bind(m)
	case msgDescribe:
		return w.describe(m)
	case msgExecute:
		return w.execute(m)
	case msgClose:
		return w.close(m)
	case msgFlush:
		return w.flush()
	case msgFunctionCall:
		return w.callFunction(m)
	case msgSync:
		w.batch.synced = true
	case msgCopyData, msgCopyDone, msgCopyFail: // a server ignores them outside COPY
	case msgTerminate:
		w.c.disconnect(nil)
	default:
		w.c.disconnect(refuse(stateProtocolViolation, "", "invalid frontend message type %d", m.kind()))
	}
	return nil
}

// conclude ends a batch whose messages have all been sent. It ends the transaction too, unless the client began it.
func (w *worker) conclude() error {
	tx := w.c.tx
	switch {
	case tx == nil:
		return nil
	case tx.backend == nil:
	case tx.wrapped && !tx.explicit:
		if err := w.commit("commit"); err != nil {
			return err
		}
	default:
		if err := w.confirm(tx.backend); err != nil {
			return err
		}
	}
	if tx.explicit {
		return nil
	}
	return w.endTransaction()
}

// flush gives the client all answers so far.
func (w *worker) flush() error {
	var err error
	if tx := w.c.tx; tx != nil && !tx.open() && tx.effects == 0 && !tx.portals.used {
		err = w.conclude() // statements were only prepared, and the client may not run one for long
	} else {
		err = w.drain()
	}
	if err != nil {
		return err
	}
	w.out.release()
	w.setMark()
	return nil
}

// setMark marks the present point, if the transaction is still free to go to any shard.
func (w *worker) setMark() {
	c := w.c
	w.batch.mark = mark{valid: true, input: w.in.read, version: c.statements.version()}
	w.out.seen = false
	if tx := c.tx; tx != nil {
		w.batch.mark.valid = !tx.pinned && !tx.failed && tx.abandoned == nil && (tx.explicit || !tx.portals.used)
		w.batch.mark.prelude, w.batch.mark.explicit = len(tx.prelude), tx.explicit
	}
}

func (w *worker) repeatable() bool { return w.batch.mark.valid && !w.out.seen }

// trimInput frees the input that will not be read again.
func (w *worker) trimInput() {
	if w.in.read > maxRepeatable {
		w.batch.mark.valid = false
	}
	if !w.repeatable() {
		w.in.discardRead()
	}
}

// prepareRetry takes the batch back to its mark and returns nil, if err allows that. Otherwise it returns the error
// for the client.
func (w *worker) prepareRetry(err error) error {
	c, b := w.c, &w.batch
	if be := w.primary(); be != nil && !c.gone {
		// An error of the worker may be ahead of one of the server, which then would have kept it from coming so far.
		if earlier := w.settle(be); earlier != nil && !errors.Is(err, shard.ErrOutcomeUnknown) {
			err = earlier
		}
		if !c.tx.open() && !be.report.Empty() {
			b.mark.valid = false // a read has written, and committed
		}
	}
	if !isConflict(err) {
		return err
	}
	w.e.deps.Suspect()
	pause, again := b.retry.next(err, w.e.loop.Now(), w.e.cfg.QueryWait)
	if !again || !w.repeatable() {
		return err
	}
	if tx := c.tx; tx != nil {
		w.rollback()
		w.detach()
		tx.rewind(b.mark)
	}
	if !w.repeatable() {
		return err
	}
	w.e.counts.retries++
	w.in.read, w.out.held, w.out.pending = b.mark.input, w.out.held[:0], w.out.pending[:0]
	c.statements.revert(b.mark.version)
	b.synced, b.block = false, false
	if pause == 0 {
		return nil
	}
	return w.sleep(pause)
}

// fail tells the client of err, and then does what a server does: it aborts the transaction, and skips to Sync.
func (w *worker) fail(err error) {
	c := w.c
	if c.gone {
		return
	}
	report := forClient(err)
	if w.batch.rewritten && report.Position > 0 {
		report.Position = 0
	}
	if report.Code == stateCommitInside && c.tx != nil && c.tx.wrapped && !c.tx.explicit {
		report.Hint = "The sidecar commits every write itself, to invalidate the cache. Commit from the client instead."
	}
	w.e.counts.countError(report.Code)
	w.out.pending = w.out.pending[:0]
	w.out.write(appendReport(nil, severityError, report))
	w.batch.mark.valid = false
	switch tx := c.tx; {
	case tx == nil:
	case tx.explicit && !tx.committing:
		w.abort()
	default:
		w.rollback()
		_ = w.endTransaction() // the client has its error
	}
	for !w.batch.synced && !c.gone {
		w.out.release()
		if m, err := w.next(); err == nil && (m.kind() == msgSync || m.kind() == msgTerminate) {
			_ = w.handle(m) // neither fails
		} else if err != nil && !c.gone {
			w.abort() // the session is lost
		}
	}
}
