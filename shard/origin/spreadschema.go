package origin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"ringside/internal/pgcatalog"
	"ringside/internal/schema"
	"ringside/internal/sql/bind"
	"ringside/shard"
)

// This file keeps the schema by which the triggers and policies of keyspaces' tables are checked (policy.go). It is
// read in the background, since that may take longer than a request has. A request that needs a later one releases its
// session, and waits for a part of its own time.

// layoutSQL tells whether other shards have rows, and names the reference tables.
const layoutSQL = `select (select count(*) < 65536 from ringside.owner where state = 'owned' and not overrides), array(
	select n.nspname || '.' || c.relname from pg_trigger t
	join pg_class c on c.oid = t.tgrelid join pg_namespace n on n.oid = c.relnamespace
	where t.tgname = 'ringside_reference')`

// minRenewal is the least time that a spreadSchema outlasts tableLife, for its successor to be read.
const minRenewal = time.Second

// spreadSchema is the outcome of one reading. It is immutable.
type spreadSchema struct {
	schema       *bind.Schema // bound by the shard's own triggers; nil while the shard has all rows
	snapshot     *schema.Snapshot
	asked, ended time.Time
}

// serves reports whether s may be used for a table. s may be nil. One from before the table's description will do for
// a short time if the table has not changed since, so that no request waits for the routine renewal.
func (s *spreadSchema) serves(t *table, now time.Time) bool {
	switch {
	case s == nil || s.asked.Before(t.sameSince):
		return false
	case !s.asked.Before(t.asked):
		return true
	}
	return now.Sub(s.ended) < tableLife+max(minRenewal, 2*s.ended.Sub(s.asked))
}

// spreadSchemas is the state of a pool's readings. It is safe for concurrent use.
type spreadSchemas struct {
	loads *schema.Flight
	last  atomic.Pointer[spreadSchema] // nil before the first reading, and after one that has failed

	mu       sync.Mutex
	versions map[string]tableVersion // by the name that keyspaces give a table
}

// tableVersion is the last description of a table, and when the shard first gave it.
type tableVersion struct {
	described string
	epoch     uint64
	since     time.Time
}

// sameSince returns since when all descriptions of a table have equalled t. That is a time after the first of them has
// arrived, so a reading that begins then has all DDL that it has.
func (s *spreadSchemas) sameSince(t *table) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, known := s.versions[t.name]
	if !known || v.described != t.described || v.epoch != t.epoch {
		v = tableVersion{t.described, t.epoch, time.Now()}
		s.versions[t.name] = v
	}
	return v.since
}

// schemaFor returns the schema by which to check a table, and has it renewed once for each description. It does not
// wait: the error is an *unreadError.
func (p *pool) schemaFor(t *table) (*spreadSchema, error) {
	last := p.spread.last.Load()
	if !last.serves(t, time.Now()) {
		return nil, p.needSchema(t.sameSince)
	}
	if last.asked.Before(t.asked) {
		p.spread.loads.Since(t.asked, p.loadSchema)
	}
	return last, nil
}

// needSchema has a schema read that is no older than since, and returns the *unreadError by which to wait for it.
func (p *pool) needSchema(since time.Time) error {
	return &unreadError{p.name, p.spread.loads.Since(since, p.loadSchema)}
}

func (p *pool) loadSchema(ctx context.Context) error {
	next := &spreadSchema{asked: time.Now()}
	err := p.watcher.Track(p.name, schema.ForRows, func() (err error) {
		var spread bool
		var references []string
		if err := p.readRow(ctx, layoutSQL, &spread, &references); err != nil || !spread {
			return err
		}
		if next.snapshot, err = p.watcher.RefreshUntracked(ctx, p.name); err != nil {
			return err
		}
		if last := p.spread.last.Load(); last != nil && last.snapshot == next.snapshot {
			next.schema = last.schema
		} else {
			next.schema = bindByGuards(next.snapshot.Snapshot, references)
		}
		return nil
	})
	next.ended = time.Now()
	if err != nil {
		next = nil
	}
	p.spread.last.Store(next)
	return err
}

// bindByGuards takes the tables for sharded that have the guard.
func bindByGuards(snapshot pgcatalog.Snapshot, references []string) *bind.Schema {
	var sharded []bind.ShardedTable
	for _, r := range snapshot.Relations {
		if r.GuardedBy != "" {
			sharded = append(sharded, bind.ShardedTable{Name: r.Schema + "." + r.Name, Column: r.GuardedBy})
		}
	}
	copied := make([]bind.ReferenceTable, len(references))
	for i, name := range references {
		copied[i] = bind.ReferenceTable{Name: name, Complete: true}
	}
	return bind.NewSchema(snapshot, sharded, copied...)
}

// unreadError says that a request needs a reading which is under way.
type unreadError struct {
	shard string
	load  *schema.Load
}

func (e *unreadError) Error() string { return fmt.Sprintf("shard %s: %v", e.shard, e.Unwrap()) }
func (e *unreadError) Unwrap() error { return shard.ErrCatalogsUnread }

// await returns nil when the reading has succeeded, and e itself if it goes on at the deadline. The caller must hold no
// session.
func (e *unreadError) await(ctx context.Context, deadline time.Time) error {
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	err := e.load.Wait(limited)
	if err != nil && limited.Err() != nil || !time.Now().Before(deadline) {
		return e
	}
	return err
}

// afterReadings calls attempt, and again after each reading that it has needed, for at most limit.
func afterReadings(ctx context.Context, limit time.Duration, attempt func() error) error {
	for deadline := time.Now().Add(limit); ; {
		err := attempt()
		unread, waits := errors.AsType[*unreadError](err)
		if !waits {
			return err
		}
		if err := unread.await(ctx, deadline); err != nil {
			return err
		}
	}
}
