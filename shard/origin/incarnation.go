package origin

import (
	"context"
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard"
)

// An incarnation of a shard's database ends with a restart, a failover or a restore (sql/31-restore.sql). The next one
// may lack commits whose rows are cached. So the shard's Confirmation withholds all rows until a poll finds the view at
// or beyond a flush that was committed during the present incarnation. Each new session asks too, since it may reach
// the next incarnation before a poll does. SQL clients get sessions only on a server that has answered a poll.
//
// After a clean restart, sidecar/internal/cleanrestart claims it first, and records an epoch that flushes nothing.

// flushLease is how long the other sidecars leave the flush to the one that has claimed it.
const flushLease = 3 * time.Second

const (
	// firstIncarnationSQL is for a new shard, of which nothing is cached.
	firstIncarnationSQL = `insert into ringside.incarnation (id, valid_from) values (ringside.incarnation_id(), 0)
on conflict do nothing`

	// claimFlushSQL returns a row if the caller has to flush. $1 is flushLease in seconds, and $2 the caller's epoch: a
	// recorded flush beyond it may have been lost with the catalog.
	claimFlushSQL = `insert into ringside.incarnation as i (id) values (ringside.incarnation_id())
on conflict (one) do update set id = excluded.id, claimed_at = excluded.claimed_at, valid_from = null,
	token = case when i.id = excluded.id then i.token else excluded.token end
where i.id <> excluded.id or abs(extract(epoch from excluded.claimed_at - i.claimed_at)) > $1::float8
	and coalesce(i.valid_from > greatest($2::bigint, (select epoch from ringside.view)), true)
returning token::text`

	// flushedBySQL says whether the rows that were cached in an epoch are all of this incarnation.
	flushedBySQL = pgpool.NoSlotYet + ` select $1::bigint >= ringside.cache_valid_from()`

	recordFlushSQL = `update ringside.incarnation set valid_from = $2 where token::text = $1 and valid_from is null`
)

// WatchIncarnations makes each shard's Confirmation withhold all rows until the cache is known to have none from an
// earlier incarnation of its database. due is called after each poll that shows a need for FlushIncarnation, and must
// not block. Set it before Apply.
func (f *Fleet) WatchIncarnations(due func()) {
	vnodes := make([]uint16, math.MaxUint16+1)
	for v := range vnodes {
		vnodes[v] = uint16(v)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.incarnations = &incarnationWatch{due: due, all: shard.Withhold(vnodes)}
	f.eachWord(func(w *word) { w.incarnation.watch = f.incarnations })
}

// WithholdsAll reports whether WatchIncarnations keeps the named shard's cached rows from being used.
func (f *Fleet) WithholdsAll(name string) bool {
	p, err := f.pool(name)
	return err == nil && p.word.lastIncarnation().withheld(nil) != nil
}

// FlushIncarnation calls flush and records the epoch that it returns, if the named shard needs a flush that no other
// sidecar is committing. current is the epoch of the caller's topology.
func (f *Fleet) FlushIncarnation(ctx context.Context, name string, current uint64, flush func() (uint64, error)) error {
	p, err := f.pool(name)
	if err != nil || p.word.lastIncarnation().state != incarnationNew {
		return err
	}
	var token string
	err = p.run(ctx, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
		err := conn.QueryRow(ctx, claimFlushSQL, flushLease.Seconds(), int64(current)).Scan(&token)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	})
	if err != nil || token == "" {
		return err
	}
	epoch, err := flush()
	if err != nil {
		return err
	}
	return p.run(ctx, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, recordFlushSQL, token, int64(epoch))
		return err
	})
}

type incarnationWatch struct {
	due func()
	all *shard.Withheld
}

type incarnationState uint8

const (
	incarnationUnknown incarnationState = iota // no poll has told yet
	incarnationNew                             // the view has not reached a flush for it
	incarnationFlushed
)

// incarnation is what the last poll has shown of a shard's incarnation.
type incarnation struct {
	watch     *incarnationWatch // nil: the state does not matter
	state     incarnationState
	recorded  bool      // as in incarnationRow
	refutedAt time.Time // when a new session last found no flush; an earlier poll may be of the former incarnation
}

// withheld returns the rows that must not be read from the cache, given those in the shard's outbox.
func (i incarnation) withheld(outbox *shard.Withheld) *shard.Withheld {
	if i.watch != nil && i.state != incarnationFlushed {
		return i.watch.all
	}
	return outbox
}

// incarnationRow is the part of a poll that incarnationSQL asks for.
type incarnationRow struct {
	recorded bool  // the schema has ringside.incarnation, and the role may write it
	flushed  *bool // nil if not asked
}

// incarnationSQL returns the columns of an incarnationRow. recorded is that of the poll before.
func incarnationSQL(recorded bool) string {
	const first = `coalesce(has_table_privilege(to_regclass('ringside.incarnation'), 'update'), false), `
	if recorded {
		return first + `coalesce(v.epoch >= ringside.cache_valid_from(), false)`
	}
	return first + `null::boolean`
}

// noteIncarnation acts on a poll, before its view is confirmed.
func (q *poller) noteIncarnation(row incarnationRow, v shard.View, asked time.Time) {
	p := q.pool
	watch := p.word.lastIncarnation().watch
	if watch == nil {
		return
	}
	state := incarnationUnknown
	switch {
	case row.flushed != nil && *row.flushed:
		state = incarnationFlushed
	case row.flushed != nil:
		state = incarnationNew
		defer watch.due()
	case row.recorded:
		p.askNow()
	case q.hadIncarnation: // a backup with an older schema was restored
		p.installed.Store(false)
	}
	q.hasIncarnation, q.hadIncarnation = row.recorded, row.recorded
	p.word.setIncarnation(p, state, row.recorded, v, asked)
}

func (w *word) lastIncarnation() incarnation {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.incarnation
}

// setIncarnation records the state that a poll has found together with view v.
func (w *word) setIncarnation(by *pool, state incarnationState, recorded bool, v shard.View, asked time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.speaker != by || asked.Before(w.since) ||
		state == incarnationFlushed && asked.Before(w.incarnation.refutedAt) {
		return
	}
	w.incarnation.state, w.incarnation.recorded = state, recorded
	if state == incarnationFlushed {
		w.confirmation.Learn(v) // a late answer must not confirm a view from before the flush
		return
	}
	if v.Less(w.last) && w.lastAt.Before(asked) { // the view has gone back with the database
		w.since, w.last = asked, shard.View{}
		w.confirmation.Forget()
	}
	w.withholdAll()
}

// checkIncarnation withholds all rows if a new session leads to an incarnation whose flush the view has not reached.
func (p *pool) checkIncarnation(ctx context.Context, conn *pgx.Conn) error {
	if !p.word.lastIncarnation().recorded {
		return nil
	}
	view, _ := p.word.confirmation.View()
	epoch := strconv.AppendUint(nil, view.Epoch, 10)
	result := conn.PgConn().ExecParams(ctx, flushedBySQL, [][]byte{epoch}, nil, nil, nil).Read()
	if conn.IsClosed() { // any other error may be that of a backup with an older schema
		return result.Err
	}
	if len(result.Rows) != 1 || string(result.Rows[0][0]) != "t" {
		p.word.refuteFlush(p)
		p.askNow()
	}
	return nil
}

// refuteFlush withholds all rows until a later poll finds the incarnation flushed.
func (w *word) refuteFlush(by *pool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.speaker != by {
		return
	}
	w.incarnation.refutedAt = time.Now()
	if w.incarnation.state == incarnationFlushed {
		w.incarnation.state = incarnationUnknown
		w.withholdAll()
	}
}

// withholdAll amends the present confirmation, which only one of a later time replaces. The caller holds w.mu.
func (w *word) withholdAll() {
	if view, renewed := w.confirmation.View(); !renewed.IsZero() {
		w.confirmation.Confirm(view, renewed.Add(time.Nanosecond), w.incarnation.watch.all)
	}
}
