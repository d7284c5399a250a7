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
	"ringside/shard/keyspace"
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

// watchTableSQL is WatchUniqueSQL for a write of the table $2, which is sharded by $3 and gets values in the
// columns $4.
const watchTableSQL = `select ringside.watch_unique(convert_to((convert_from($1, 'UTF8')::jsonb || jsonb_build_object(
	'relations', array[$2::text], 'shard_by', nullif($3::text, ''), 'given', $4::text[]))::text, 'UTF8'))`

// refuseUniqueSQL is WatchUniqueSQL for a write that is known to need no trigger, or to have it.
const refuseUniqueSQL = `select set_config('ringside.unique', convert_from($1, 'UTF8')::json->>'mode', true),
	set_config('ringside.unique_scope', convert_from($1, 'UTF8'), true)`

// ErrUnwatched means that a write has given a row a value that must be unique on all shards, and had no
// UniqueWatch.Take. Nothing is written.
var ErrUnwatched = errors.New("the write must be checked on the other shards")

// UniqueRefusal is an error of the server that concerns one call, and will not pass by waiting.
type UniqueRefusal struct{ *pgconn.PgError }

// NewUniqueRefusal returns one with the SQLSTATE 0A000.
func NewUniqueRefusal(message, hint string) *UniqueRefusal {
	return &UniqueRefusal{&pgconn.PgError{
		Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: codeFeature, Message: message, Hint: hint,
	}}
}

// Error has the hint too, since the Redis port and the commands show nothing else.
func (e *UniqueRefusal) Error() string {
	if e.Hint == "" {
		return e.Message
	}
	return e.Message + ". " + e.Hint
}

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

// watchQuery returns the statement that precedes the write's own.
func (w *write) watchQuery() query {
	s, key := w.statement, &w.op.Key
	switch epoch, _ := s.table.watchedIn.Load(s.sql); {
	case w.op.Kind == keyspace.Delete && w.takes():
		return query{WatchUniqueSQL, []any{w.watch.Scope}}
	case w.op.Kind == keyspace.Delete, epoch == w.watch.Epoch && !w.takes():
		return query{refuseUniqueSQL, []any{w.watch.Scope}}
	}
	given := []string{w.op.Column}
	for _, c := range s.given {
		given = append(given, c.Name)
	}
	for _, field := range key.Keyspace.Fields {
		given = append(given, field.Name)
	}
	shardBy := key.Keyspace.ShardBy
	if key.Home {
		shardBy = ""
	}
	return query{watchTableSQL, []any{w.watch.Scope, s.table.quoted, shardBy, given}}
}

// watchAnswer reads the answer to watchQuery.
func (w *write) watchAnswer(p *pipeline) error {
	if w.watch == nil {
		return nil
	}
	_, err := p.done()
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == codeFeature && isRaised(pg) {
		return &UniqueRefusal{pg}
	}
	if err != nil {
		return err
	}
	s := w.statement
	if epoch, _ := s.table.watchedIn.Load(s.sql); epoch != w.watch.Epoch {
		s.table.watchedIn.Store(s.sql, w.watch.Epoch)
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
const uniqueNeedsSQL = `select 'the trigger ringside_guard_unique on table ' || t.name,
	'writes that give ' || n.indexes || ' a new value fail',
	pg_catalog.format('select ringside.put_unique_trigger(%s::oid)', n.tbl::oid), n.tbl::oid, t.name, n.fix, false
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
	err = p.readForTriggers(ctx, func(batch *pgx.Batch) { queueNeeds(batch, &needs, uniqueNeedsSQL, string(except)) })
	return needs, err
}
