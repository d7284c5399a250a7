package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/failpoint"
	"ringside/internal/pgpool"
	"ringside/internal/sql/bind"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// lockSQL gives what follows in the transaction its own time limits and takes the locks of the fence (ringside.fence), which stand still whatever that looks at. The limits are
// set before anything is waited for, and all of them, although the session has most of them since it was opened: a connection pooler between may have dropped them, and a
// transaction that waits without limit could commit when nobody counts on it any more (Config.WriteBound).
var lockSQL = limitsSQL + fmt.Sprintf(`, pg_advisory_xact_lock_shared(%d, 0), pg_advisory_xact_lock_shared(%d, $3)`, LockGlobal, LockStripe)

const limitsSQL = `select set_config('statement_timeout', $1, true), set_config('idle_in_transaction_session_timeout', $1, true), set_config('lock_timeout', $2, true)`

// fenceSQL passes the fence, with a snapshot that is younger than the locks. It says whether this is a standby, where a write that changes nothing would pass, and whether the shard
// withholds any rows. Nearly always the shard is at the writer's view and the vnode is plainly its own; all else is for ringside.fence to judge, which takes several times as long. Then
// ringside.guard is told that it need not look at this vnode again.
const fenceSQL = `select pg_is_in_recovery(), exists (select from ringside.outbox), case when exists (
select from ringside.view v, ringside.owner o where v.epoch = $3 and v.phase = $4 and o.vnode = $1::int and o.state = 'owned' and o.move_id is null and not o.overrides)
then set_config('ringside.fenced', $1::int::text, true) is null else ringside.fence($1::int, $2, $3, $4) is null end`

// homeFenceSQL is fenceSQL for a row of a home table, whose vnode may be any shard's. ringside.fence looks at the view
// first, so it raises the error for another one. The guard of a table that is being sharded still looks at the owner.
const homeFenceSQL = `select pg_is_in_recovery(), exists (select from ringside.outbox), case when exists (
select from ringside.view v where v.epoch = $3 and v.phase = $4) then true else ringside.fence($1::int, $2, $3, $4) is null end`

// unfencedSQL is fenceSQL without the fence, and goes with limitsSQL: what comes of that is tested.
const unfencedSQL = `select pg_is_in_recovery(), exists (select from ringside.outbox), $1::int + length($2::text) + $3::bigint + $4::int`

const (
	beginSQL  = `begin isolation level read committed` // the fence works in no other
	commitSQL = `commit`
)

// write carries out the transactions of a Tx, one at a time: send, then finish. Tx decides about repetitions.
type write struct {
	pool   *pool
	view   shard.View
	op     keyspace.Op
	watch  *UniqueWatch // nil: no constraint crosses shards
	called time.Time    // when Begin was called

	session   checkout
	statement *statement     // nil until build
	stamp     string         // of the table that the last statement was built for
	settled   bool           // the last refresh has found the table as it was
	aliases   []keyspace.Key // the row's keys in other keyspaces
	included  []keyspace.Key // see Tx.Include
	draws     []bind.Code    // the code of the last build that draws from sequences

	// Of the transaction that has been sent.
	pipeline  *pipeline
	commit    *pgconn.StatementDescription
	sent      time.Time
	yields    bool    // see contention.go
	report    *Report // nil unless the write may cascade
	taken     []byte  // the answer to UniqueWatch.Take
	awaited   bool    // await has read the answers
	withholds bool    // they say that the shard's outbox has rows
	unclean   bool    // its code may leave state in the session, which has not been cleaned yet

	executed bool // the statement has succeeded, and COMMIT may have too: an error must not lead to a repetition
	outcome  keyspace.Outcome
	refused  error // why the outbox did not take a write that the shard would have committed
}

// isOutdated reports whether an error may come of a statement that was built or prepared for the table as it was before.
func isOutdated(err error) bool {
	switch code(err) {
	case codeUndefinedColumn, codeUndefinedTable, codeUndefinedFunction, codeUndefinedSchema, codeUndefinedObject,
		codeMismatch, codeCannotCoerce, codeGenerated, codeFeature, codeNoStatement:
		return true
	}
	// A new column's domain may refuse the NULL of table.empty.
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.DataTypeName != "" || verdictOf(err) == verdictOutdated
}

// build builds the statement, unless there is one. refresh fetches the table's columns anew, which build also does
// before a client is told that the table does not allow the write.
func (w *write) build(refresh bool) error {
	if err := w.pool.inherit(w.session.ctx, w.session.Conn()); err != nil {
		return err
	}
	for w.statement == nil {
		t, err := w.pool.table(w.session.ctx, w.session.Conn(), w.op.Key.Keyspace.Table, refresh)
		if err != nil {
			return err
		}
		if ks := w.op.Key.Keyspace; t.family.isSecondary(ks) {
			return w.pool.refusal(t, t.family.whySecondary(ks))
		}
		if reason := t.unfit[w.op.Key.Keyspace.Name]; reason != "" {
			return w.pool.refusal(t, reason)
		}
		code, err := w.pool.codeCheckOf(t)
		if err != nil {
			return err
		}
		needs := code.needsOf(w.op.Kind)
		if needs.refusal != "" && code.by.asked.Before(w.called) { // the code may have been mended
			return w.pool.needSchema(w.called)
		}
		w.draws = needs.draws
		repeats, err := w.pool.copies.refusalOf(w.draws)
		if err != nil {
			return err
		}
		s, err := newStatement(t, w.op)
		if reason := cmp.Or(needs.refusal, repeats); reason != "" {
			err = w.pool.refusal(t, reason)
		}
		switch {
		case err == nil:
			w.statement, w.settled, w.stamp = s, refresh && t.stamp == w.stamp, t.stamp
		case refresh:
			return err
		}
		refresh = true
	}
	return nil
}

// send sends BEGIN, the fence and the statement together, and reads no answer. Unless it fails, finish must follow.
func (w *write) send() error {
	ctx, conn := w.session.ctx, w.session.Conn()
	w.yields = w.pool.writesYield()
	lock, fence := w.fence()
	const most = 9
	queries := append(make([]query, 0, most), query{sql: beginSQL}, lock, fence)
	if w.watch != nil {
		queries = append(queries, w.watchQuery())
	}
	statement := query{w.statement.sql, w.statement.args}
	w.report, w.awaited = nil, false
	if t := w.statement.table; t.cascades(w.op.Kind) {
		w.report = &Report{}
		queries = append(queries, query{beforeCascadeSQL, []any{t.watched.relations}}, statement,
			query{sql: fireDeferredSQL}, query{afterCascadeSQL, []any{t.watched.relations, t.watched.reporters}})
	} else {
		queries = append(queries, statement)
	}
	if w.takes() {
		queries = append(queries, w.watch.Take.query())
	}
	var prepared [most]*pgconn.StatementDescription
	var err error
	for i, q := range queries {
		if prepared[i], err = prepare(ctx, conn, q.sql); err != nil {
			return err
		}
	}
	if w.commit, err = prepare(ctx, conn, commitSQL); err != nil {
		return err
	}
	lock.args[0] = milliseconds(w.timeLeft()) // only now, since preparing may have waited

	w.unclean = w.pool.writeLeavesState(w.statement.table)
	w.sent, w.pipeline = time.Now(), newPipeline(ctx, conn)
	if w.report != nil {
		conn.PgConn().CustomData()[reportKey] = w.report
	}
	var unqueued [most]error
	for i, q := range queries {
		unqueued[i] = w.pipeline.queue(prepared[i], q.args...)
	}
	if err := cmp.Or(errors.Join(unqueued[:]...), w.pipeline.Sync()); err != nil {
		w.cleanUp()
		return err
	}
	failpoint.At(failpoint.Begun)
	return nil
}

// finish ends the transaction that has been sent. Behind a transaction pooler COMMIT waits for the answers, which show
// that the transaction has begun and is under its time limits. Otherwise (promise P3):
//
//  1. The pooler has no free server connection, and queues the whole transaction.
//  2. The sidecar is stopped or cut off, and the poison expires. A reader caches the old row.
//  3. The pooler passes the transaction on, and it commits.
func (w *write) finish(how ending) error {
	defer w.cleanUp()
	if how == endCommit && !w.awaited && !w.unclean && !pgpool.Shared(w.session.Conn()) {
		return w.commitAtOnce()
	}
	if err := w.await(); err != nil || how == endRollback {
		return err
	}
	if how == endCommitWithOutbox {
		return w.commitWithOutbox()
	}
	err := w.commitAnswered()
	if err == nil && !w.withholds {
		w.pool.word.repeated(w.pool, w.view, w.sent)
	}
	return err
}

// await reads the answers to what send has sent, unless it has done so before.
func (w *write) await() (err error) {
	if w.awaited {
		return nil
	}
	if w.withholds, err = w.answers(w.pipeline); err != nil {
		return err
	}
	w.awaited = true
	return w.pipeline.Close()
}

// commitAtOnce sends COMMIT without waiting for the answers to the statements before it. If one of them has failed, the
// shard turns the COMMIT into a ROLLBACK.
func (w *write) commitAtOnce() error {
	failpoint.At(failpoint.Committing)
	// Here the write is known not to be committed, which it would not be after a failed attempt to send COMMIT.
	if err := w.session.ctx.Err(); err != nil {
		return err
	}
	if w.session.Severed() {
		return errSevered
	}
	p := w.pipeline
	if err := cmp.Or(p.queue(w.commit), p.Sync()); err != nil {
		return w.unanswered(err)
	}
	withholds, err := w.answers(p)
	if err != nil {
		return w.unanswered(err)
	}
	if err = w.committed(p.done()); err == nil && !withholds {
		w.pool.word.repeated(w.pool, w.view, w.sent)
	}
	return err
}

// commitWithOutbox adds the row to the outbox and commits. The statement has succeeded.
func (w *write) commitWithOutbox() error {
	ctx, conn := w.session.ctx, w.session.Conn()
	failpoint.At(failpoint.Remembering)
	err := remember(ctx, conn, &w.op.Key, w.aliases)
	if err == nil && len(w.included) > 0 {
		_, err = conn.Exec(ctx, rememberKeysSQL(w.included))
		err = outboxError(err)
	}
	switch {
	case errors.Is(err, ErrOutboxFull), errors.Is(err, errArriving):
		w.refused = err
		return nil
	case err != nil:
		return err
	}
	return w.commitAnswered()
}

// commitAnswered commits a transaction whose answers have been read.
func (w *write) commitAnswered() error {
	failpoint.At(failpoint.Committing)
	ctx, conn := w.session.ctx, w.session.Conn()
	if !w.unclean {
		return w.committed(conn.Exec(ctx, commitSQL))
	}
	w.unclean = false
	return w.committed(pgpool.EndAndClean(ctx, conn, commitSQL))
}

// cleanUp reads the answers that are left, and rolls back if the transaction is still open.
func (w *write) cleanUp() {
	_ = w.pipeline.Close() // its error has been reported before, or is of no interest
	delete(w.session.Conn().PgConn().CustomData(), reportKey)
	if w.unclean {
		w.unclean = false
		rollbackAndClean(w.session.Conn())
	}
	rollback(w.session.Conn())
}

// query is a statement with its arguments.
type query struct {
	sql  string
	args []any
}

// fence is how the transaction passes the fence, in two statements: the second one sees all that whoever held the locks before has done.
// The caller fills in the first argument of lock, the time limit.
func (w *write) fence() (lock, fence query) {
	k := &w.op.Key
	lock = query{lockSQL, []any{nil, milliseconds(w.pool.cfg.LockTimeout), int32(k.ShardVnode) % LockStripes}}
	fence = query{fenceSQL, []any{int32(k.ShardVnode), string(k.ShardKey), int64(w.view.Epoch), int32(w.view.Phase)}}
	if w.yields {
		lock.sql = yieldingLockSQL
	}
	if w.pool.hasBranches() {
		lock.sql, lock.args = lock.sql+andAwaitPreparedSQL, append(lock.args, w.pool.waitArguments(stripesOf(*k))...)
	}
	if k.Home {
		fence.sql = homeFenceSQL
	}
	if failpoint.Without(failpoint.Fence) {
		lock.sql, lock.args, fence.sql = limitsSQL, lock.args[:2], unfencedSQL
	}
	return lock, fence
}

// timeLeft is the shard's time limit for the statement. It leaves out what connecting and earlier attempts have used,
// so that the shard ends the statement before the sidecar gives up the session and with it the outcome.
func (w *write) timeLeft() time.Duration {
	left := w.session.limit - time.Since(w.session.Started()) - w.pool.cfg.grace
	return min(w.pool.cfg.WriteTimeout, max(left, Grace))
}

// answers reads what the shard says to begin, fence and statement.
func (w *write) answers(p *pipeline) (withholds bool, err error) {
	for range 2 { // begin, locks
		if _, err := p.done(); err != nil {
			return false, err
		}
	}
	var standby bool
	if err := p.row(&standby, &withholds, nil); err != nil {
		return false, err
	}
	if standby {
		return false, &shard.DownError{Shard: w.pool.name, Err: errReadOnly}
	}
	failpoint.At(failpoint.Fenced)
	if err := w.watchAnswer(p); err != nil {
		return false, err
	}
	if w.report != nil {
		if _, err := p.done(); err != nil { // beforeCascadeSQL
			return false, err
		}
	}
	var judged string
	var value *int64
	if err := p.row(&judged, &value); err != nil {
		return false, err
	}
	w.outcome = keyspace.Outcome{Applied: verdict(judged) != verdictUnapplied, Inserted: verdict(judged) == verdictInserted}
	if value != nil {
		w.outcome.Value = *value
	}
	w.executed = true
	if w.report != nil {
		if err := w.cascadeAnswers(p); err != nil {
			return false, err
		}
	}
	if w.takes() {
		if err := p.row(&w.taken); err != nil {
			return false, err
		}
	}
	failpoint.At(failpoint.Stated)
	return withholds, p.synced()
}

// unanswered is the error of a transaction whose COMMIT was sent and one of whose statements has no answer. When the shard has said why, it has not committed;
// nor when it was a standby as the transaction began, which stays read-only then.
func (w *write) unanswered(err error) error {
	pg, answered := errors.AsType[*pgconn.PgError](err)
	if answered && !isBetween(pg) || errors.Is(err, errReadOnly) || pgconn.SafeToRetry(err) {
		return err
	}
	w.pool.conclude(err)
	return &shard.DownError{Shard: w.pool.name, Err: fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, err)}
}

// committed makes of the shard's answer to COMMIT what the caller is told.
func (w *write) committed(tag pgconn.CommandTag, err error) error {
	if err == nil && tag.String() != "COMMIT" {
		err = pgx.ErrTxCommitRollback
	}
	if err != nil {
		w.pool.conclude(err)
		return commitError(w.pool.name, err)
	}
	failpoint.At(failpoint.Committed)
	return nil
}

const rollbackTimeout = 500 * time.Millisecond

// rollback ends a transaction that was not committed. A refusal by the fence is normal traffic and must not cost the connection, which
// the pool destroys when a transaction is left open. The deadline of the write may have passed, so it has its own.
func rollback(conn *pgx.Conn) {
	if conn.IsClosed() || conn.PgConn().TxStatus() == 'I' {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), rollbackTimeout)
	defer cancel()
	_, _ = conn.Exec(ctx, "rollback") // if it fails the connection is broken, and the shard rolls back by itself
}

// rollbackAndClean is rollback for a transaction whose code may have left state in the session, which outlasts a
// rollback if it is a lock.
func rollbackAndClean(conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), rollbackTimeout)
	defer cancel()
	_, _ = pgpool.EndAndClean(ctx, conn, "rollback") // if it fails the connection is closed, which has the same effect
}

// commitError tells apart a COMMIT that certainly failed from one whose outcome is not known. Certain are: it was never sent, or the
// server answered it with an error that leaves the session alive (a deferred constraint), or the session had been ended before for idling.
func commitError(name string, err error) error {
	pg, answered := errors.AsType[*pgconn.PgError](err)
	switch {
	case pgconn.SafeToRetry(err), errors.Is(err, pgx.ErrTxCommitRollback), errors.Is(err, pgx.ErrTxClosed):
		return &shard.DownError{Shard: name, Err: fmt.Errorf("not committed: %w", err)}
	case answered && pg.Code == codeIdleInTransaction:
		return &shard.DownError{Shard: name, Err: fmt.Errorf("not committed, it took too long: %w", err)}
	case answered && pg.SeverityUnlocalized == "ERROR" && !isBetween(pg):
		return err
	}
	return &shard.DownError{Shard: name, Err: fmt.Errorf("%w: %w", shard.ErrOutcomeUnknown, err)}
}
