package origin

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgpool"
	"ringside/shard"
)

// This file carries the calls of package internal/unique to the functions of sql/6*.sql.

// The statements of a UniqueCall and of UniqueWatch.Scope. Their parameters and results are of type bytea.
const (
	UniqueCallSQL  = `select ringside.unique_call($1, $2, $3)`
	WatchUniqueSQL = `select ringside.watch_unique($1)`
)

// WasGivenSQL takes a quoted table and a column as bytea, the lowest id that was drawn for it, and whether a yes is
// to be an error.
const WasGivenSQL = `select ringside.was_given($1, $2, $3, $4)`

// refuseUniqueSQL is WatchUniqueSQL for a table that is known to have its trigger if it needs one.
const refuseUniqueSQL = `select set_config('ringside.unique', convert_from($1, 'UTF8')::json->>'mode', true),
	set_config('ringside.unique_scope', convert_from($1, 'UTF8'), true)`

// ErrUnwatched means that a write has given a row a value that must be unique on all shards, and had no
// UniqueWatch.Take. Nothing is written.
var ErrUnwatched = errors.New("the write must be checked on the other shards")

// UniqueRefusal is an error of the server that concerns one call, and will not pass by waiting.
type UniqueRefusal struct{ *pgconn.PgError }

func (e *UniqueRefusal) Unwrap() error { return e.PgError }

// UniqueCall has the arguments of ringside.unique_call.
type UniqueCall struct{ Key, Vnodes, Request []byte }

func (c *UniqueCall) query() query {
	return query{UniqueCallSQL, []any{c.Key, c.Vnodes, c.Request}}
}

// UniqueWatch says how a write is to treat rows that get values which must be unique on all shards.
type UniqueWatch struct {
	Scope []byte      // the argument of WatchUniqueSQL
	Epoch uint64      // of the topology that Scope is of
	Take  *UniqueCall // follows the statement; nil: such a row ends the write with ErrUnwatched
}

// uniqueState is what a pool has learnt of its shard for this file.
type uniqueState struct {
	ready sync.Map // by table: the epoch under which it was last found to have its trigger, or to need none

	mu     sync.Mutex
	bounds map[uint32]int64 // by sequence: see UniqueShards.IDBound
}

func (u *uniqueState) raiseBound(sequence uint32, bound int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.bounds == nil {
		u.bounds = map[uint32]int64{}
	}
	if was, has := u.bounds[sequence]; !has || bound > was {
		u.bounds[sequence] = bound
	}
}

// UniqueShards is a fleet as package internal/unique uses it. It is safe for concurrent use.
type UniqueShards struct{ Fleet *Fleet }

// WatchUnique precedes Begin.
func (s *Pass) WatchUnique(w *UniqueWatch) { s.watch = w }

func (w *write) takes() bool { return w.watch != nil && w.watch.Take != nil }

// awaits reports whether the caller must see the shard's answers before it can commit.
func (w *write) awaits() bool { return w.report != nil || w.takes() }

func (w *write) watchQuery() query {
	if epoch, _ := w.pool.uniques.ready.Load(w.op.Key.Keyspace.Table); epoch == w.watch.Epoch && !w.takes() {
		return query{refuseUniqueSQL, []any{w.watch.Scope}}
	}
	return query{
		`select ringside.watch_unique(convert_to(jsonb_set(convert_from($1, 'UTF8')::jsonb, '{relations}',
			jsonb_build_array($2::text))::text, 'UTF8'))`, []any{w.watch.Scope, w.statement.table.quoted},
	}
}

func (w *write) watchAnswer(p *pipeline) error {
	if w.watch == nil {
		return nil
	}
	_, err := p.done()
	if err != nil {
		return err
	}
	table, ready := w.op.Key.Keyspace.Table, &w.pool.uniques.ready
	if epoch, _ := ready.Load(table); epoch != w.watch.Epoch {
		ready.Store(table, w.watch.Epoch)
	}
	return nil
}

// Taken returns the answer to UniqueWatch.Take, after Cascade.
func (t *Tx) Taken() []byte { return t.taken }

// Late reports whether so little of the write's time is left that its commit might look like a shard that is down.
func (t *Tx) Late() bool {
	deadline, limited := t.session.ctx.Deadline()
	return limited && time.Until(deadline) < t.session.limit/4
}

// CallUnique runs a call in the transaction, after Cascade. After an error the caller must roll back.
func (t *Tx) CallUnique(c UniqueCall) (answer []byte, err error) {
	q := c.query()
	err = t.session.Conn().QueryRow(t.session.ctx, q.sql, q.args...).Scan(&answer)
	return answer, t.pool.failure(err, t.session.limit)
}

// Call runs a call as a transaction of its own. It goes ahead of the requests that wait for a session, since its caller
// holds locks. If it gets none within queueLimit, the error is shard.ErrOverloaded. It may be a *UniqueRefusal.
func (u UniqueShards) Call(ctx context.Context, name string, c UniqueCall, queueLimit time.Duration) ([]byte, error) {
	p, err := u.Fleet.pool(name)
	if err == nil {
		err = u.Fleet.Down(name)
	}
	if err != nil {
		return nil, err
	}
	queued, cancel := context.WithTimeout(ctx, queueLimit)
	defer cancel()
	var answer []byte
	var refusal error
	err = p.run(queued, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
		if err := p.inherit(ctx, conn); err != nil {
			return err
		}
		q := c.query()
		err := conn.QueryRow(ctx, q.sql, q.args...).Scan(&answer)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && blameFor(pg) != blameTime {
			refusal, err = &UniqueRefusal{pg}, nil
		}
		return err
	})
	if _, down := errors.AsType[*shard.DownError](err); !down && ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("shard %s has no free session for a probe: %w", name, shard.ErrOverloaded)
	}
	if refusal != nil {
		return nil, refusal
	}
	return answer, err
}

// LockTimeout returns how long a write waits for a lock.
func (f *Fleet) LockTimeout() time.Duration { return f.cfg.LockTimeout }

// IDBound returns the value up to which ids of a sequence may be in use, as far as NextValues has found on a shard.
func (u UniqueShards) IDBound(name string, sequence uint32) int64 {
	if p, err := u.Fleet.pool(name); err == nil {
		p.uniques.mu.Lock()
		defer p.uniques.mu.Unlock()
		if bound, has := p.uniques.bounds[sequence]; has {
			return bound
		}
	}
	return math.MinInt64
}

// uniqueNeedsSQL lists EndpointNeed. $1: the indexes and tables that are left alone, in JSON.
const uniqueNeedsSQL = `select case when n.what = '' then 'table ' || t.name || ' lacks the trigger ringside_guard_unique'
		else n.what end,
	n.indexes || ' is enforced only within each shard',
	pg_catalog.format('select ringside.put_unique_trigger(%s::oid)', n.tbl::oid), n.tbl::oid, t.name, n.cure, false
from ringside.unique_needs($1::text::jsonb) n,
	lateral (select (pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, n.tbl, 0)).identity) t(name)
where t.name is not null`

// Needs is EndpointNeeds for the constraints that cross shards, but for the indexes and tables in the JSON array
// except.
func (u UniqueShards) Needs(ctx context.Context, name string, except []byte, _ uint64) (needs []EndpointNeed, err error) {
	p, err := u.Fleet.pool(name)
	if err != nil {
		return nil, err
	}
	err = p.run(ctx, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, uniqueNeedsSQL, string(except)) // CollectRows returns the error
		needs, err = pgx.CollectRows(rows, pgx.RowToStructByPos[EndpointNeed])
		return err
	})
	return needs, err
}
