package origin

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/internal/schema"
)

// This file runs the queries whose cost grows with a shard's system catalogs.

// cancelDelay lets a short query end after its caller has given up, since cancelling it costs the session.
const cancelDelay = time.Second

// readingSettingsSQL begins the batch of a reading, which is one transaction. The planner overestimates these queries,
// and compiling them would take longer than running them.
const readingSettingsSQL = `select pg_catalog.set_config('statement_timeout', $1, true),
	pg_catalog.set_config('jit', 'off', true)`

// Further settings of a reading.
const (
	catalogPath = `, pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true)`
	genericPlan = `, pg_catalog.set_config('plan_cache_mode', 'force_generic_plan', true)`
)

// readings is what the readings of one pool share. The zero value is ready for use, by any goroutine.
type readings struct {
	limit atomic.Int64 // of an attempt, in nanoseconds, once one has needed more than AdminTimeout

	mu      sync.Mutex
	running map[*context.CancelCauseFunc]bool
}

// abort ends the readings that are under way, with an error.
func (r *readings) abort(why error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for cancel := range r.running {
		(*cancel)(why)
	}
}

// begin returns the context of a reading. It ends with abort, and cancelDelay after the caller's.
func (r *readings) begin(caller context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(caller))
	stop := context.AfterFunc(caller, func() { time.AfterFunc(cancelDelay, func() { cancel(caller.Err()) }) })
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running == nil {
		r.running = map[*context.CancelCauseFunc]bool{}
	}
	r.running[&cancel] = true
	return ctx, func() {
		stop()
		cancel(nil)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.running, &cancel)
	}
}

// read runs the statements that queue adds to a batch, under some settings, for as long as they take. The error is in
// the vocabulary of package shard, or that of ctx.
//
// Each attempt has a time limit, which is how a silent server shows, and how the server ends the query of a sidecar
// that has vanished. If the server itself says that the limit has passed, it is at work, and the next attempt has much
// longer. A wait for a lock still ends after LockTimeout. The reading also ends when the shard is found to be down.
func (p *pool) read(caller context.Context, settings string, queue func(*pgx.Batch)) error {
	if err := caller.Err(); err != nil {
		return err
	}
	ctx, end := p.readings.begin(caller)
	defer end()
	for {
		limit := max(p.cfg.AdminTimeout, time.Duration(p.readings.limit.Load()))
		var batch pgx.Batch
		batch.Queue(readingSettingsSQL+settings, milliseconds(limit))
		queue(&batch)
		switch outlasted, err := p.attemptReading(ctx, &batch, limit); {
		case err != nil && ctx.Err() != nil:
			return context.Cause(ctx)
		case !outlasted:
			return err
		}
		p.readings.limit.Store(int64(pgpool.LimitGrowth * limit))
		p.log.Info("a reading of the system catalogs needs more time", "shard", p.name, "outlasted", limit)
	}
}

// attemptReading reports whether the server has ended the batch at its time limit.
func (p *pool) attemptReading(ctx context.Context, batch *pgx.Batch, limit time.Duration) (outlasted bool, _ error) {
	permit, err := p.sessions.Admit(ctx, pgpool.Control)
	if err != nil {
		return false, err
	}
	session, err := permit.Acquire(ctx, p.cfg.AdminTimeout)
	if err != nil {
		return false, p.acquireError(err, p.cfg.AdminTimeout)
	}
	c, err := p.checkOut(ctx, session, p.cfg.AdminTimeout)
	if err != nil {
		return false, err
	}
	defer c.release()
	began, silentAfter := time.Now(), limit+max(limit/4, p.cfg.grace)
	limited, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	err = c.Conn().SendBatch(limited, batch).Close()
	if ctx.Err() != nil {
		return false, err // that says nothing of the other sessions
	}
	return code(err) == codeQueryCanceled && time.Since(began) >= limit, p.failure(err, silentAfter)
}

// readRow is read for a query that gives one row, with pg_catalog alone in the search path.
func (p *pool) readRow(ctx context.Context, sql string, into ...any) error {
	return p.read(ctx, catalogPath, func(batch *pgx.Batch) { queueRow(batch, sql, into...) })
}

// readForTriggers is read for the upkeep of ringside's triggers, under the role's own search path.
func (p *pool) readForTriggers(ctx context.Context, queue func(*pgx.Batch)) error {
	return p.watcher.Track(p.name, schema.ForTriggers, func() error { return p.read(ctx, "", queue) })
}

func queueRow(batch *pgx.Batch, sql string, into ...any) {
	batch.Queue(sql).QueryRow(func(row pgx.Row) error { return row.Scan(into...) })
}

// queueNeeds adds a query that lists EndpointNeed.
func queueNeeds(batch *pgx.Batch, into *[]EndpointNeed, sql string, args ...any) {
	batch.Queue(sql, args...).Query(func(rows pgx.Rows) (err error) {
		*into, err = pgx.CollectRows(rows, pgx.RowToStructByPos[EndpointNeed])
		return err
	})
}
