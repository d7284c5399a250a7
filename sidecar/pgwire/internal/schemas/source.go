package schemas

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"ringside/internal/panics"
	"ringside/internal/pgcatalog"
	"ringside/internal/schema"
	"ringside/internal/sql/bind"
	"ringside/sidecar/topology"
)

// Source hands out the current schema. It is safe for concurrent use.
type Source struct {
	topologies *topology.Holder
	watcher    *schema.Watcher
	board      Board
	panics     *panics.Reporter

	unsharded *bind.Schema
	loaded    atomic.Pointer[loaded]
	deferred  deferrals
	variants  variants

	loads    *schema.Flight
	wanted   atomic.Bool   // see Want
	outdated atomic.Uint64 // the loads that had begun at the last Expire
	verified atomic.Uint64 // the last load that succeeded
	used     atomic.Bool   // Current was called since the Follower last looked
	// setAside says that only the Follower has withheld the schema, since nobody used it when the catalogs changed.
	setAside atomic.Bool
}

// loaded is a schema with what it was built from.
type loaded struct {
	schema   *bind.Schema
	snapshot *schema.Snapshot
	copied   bool                              // that comes from another shard, and has no stamp
	topology atomic.Pointer[topology.Topology] // the last one found to have its records
	lag      atomic.Pointer[bind.Lag]          // nil: it has all deferred DDL

	// functions has the sorted digests of the home shard's functions (variants.go). If they could not be read, another
	// shard is described although it may be equal.
	functions []string
}

// New returns a Source that has loaded nothing. Without a board, each sidecar looks for migrations by itself.
func New(topologies *topology.Holder, watcher *schema.Watcher, board Board, reporter *panics.Reporter) *Source {
	return &Source{
		topologies: topologies,
		watcher:    watcher,
		board:      board,
		panics:     reporter,
		unsharded:  bind.NewSchema(pgcatalog.Snapshot{}, nil),
		loads:      watcher.NewFlight(),
	}
}

// Current returns the schema for a topology, or nil if none is loaded for its tables or since Expire: then call
// Reload, and ask again with the topology that is current by then. It neither blocks nor allocates.
func (s *Source) Current(t *topology.Topology) *bind.Schema {
	if !s.used.Load() { // a store at each call would make the event loops contend
		s.used.Store(true)
	}
	return s.current(t)
}

func (s *Source) current(t *topology.Topology) *bind.Schema {
	// The numbers come first, since a load stores its schema before its number.
	fresh := s.verified.Load() > s.outdated.Load()
	if l := s.loaded.Load(); fresh && l != nil && (needsCatalog(t) || s.Wanted()) && l.fits(t) {
		return l.schema
	}
	if !needsCatalog(t) && !s.setAside.Load() {
		return s.unsharded
	}
	return nil
}

// ShadowedAt is that of the sidecar's watcher.
func (s *Source) ShadowedAt() time.Time { return s.watcher.ShadowedAt() }

// Stamp changes when a poll tells of other catalogs, roles or configuration files on a shard, or of its restart.
type Stamp struct {
	Catalogs string // schema.Stamps.Whole
	Logins   uint64 // schema.Polled.Logins
}

// Stamp returns that of a shard.
func (s *Source) Stamp(shard string) Stamp {
	polled := s.watcher.Polled(shard)
	return Stamp{Catalogs: polled.Whole, Logins: polled.Logins}
}

// Want has the catalogs read from now on, even if no name decides where a statement runs. They also tell which
// functions are harmless. Until the next load, and whenever one fails to fit, Current gives a schema without names.
func (s *Source) Want() { s.wanted.Store(true) }

// Wanted reports whether Want was called.
func (s *Source) Wanted() bool { return s.wanted.Load() }

// Expire withholds the schema until a load that begins after the call has succeeded. It does not block.
func (s *Source) Expire() {
	s.setAside.Store(false)
	s.noteOutdated()
}

// putAside is Expire for a sidecar without statements, whose next one loads the schema. Like a new sidecar, it may then
// take another shard's copy.
func (s *Source) putAside() {
	if s.verified.Load() > s.outdated.Load() {
		s.setAside.Store(true)
		s.noteOutdated()
	}
}

// holds reports whether Current has all that a load for t would give it, if the catalogs are unchanged.
func (s *Source) holds(t *topology.Topology) bool {
	schema := s.current(t)
	return schema != nil && (schema != s.unsharded || !s.Wanted()) && !s.lags()
}

func (s *Source) noteOutdated() {
	for {
		if last := s.outdated.Load(); s.outdated.CompareAndSwap(last, s.loads.Begun()) {
			return
		}
	}
}

// renewWait is well below the time for which the sidecar of a migration waits for the others.
const renewWait = 3 * time.Second

// Renew returns when Current gives no schema from before the call. Other callers keep the old schema meanwhile, and
// have to wait only if the load fails or is slow.
func (s *Source) Renew(ctx context.Context) {
	defer time.AfterFunc(renewWait, s.Expire).Stop()
	if s.Reload(ctx) != nil {
		s.Expire()
	}
}

// Uncommitted returns the schema that a transaction has read in its own session, by pgcatalog.ClientChangesSQL.
// shardKeys has the columns of the guards, by the OIDs of their tables.
func (s *Source) Uncommitted(t *topology.Topology, encoded, shardKeys []byte) (*bind.Schema, error) {
	var own pgcatalog.Snapshot
	var keys map[uint32]string
	l := s.loaded.Load()
	if l == nil {
		return nil, errors.New("the home shard's system catalogs have not been read")
	}
	if err := cmp.Or(json.Unmarshal(encoded, &own), json.Unmarshal(shardKeys, &keys)); err != nil {
		return nil, fmt.Errorf("reading the transaction's system catalogs: %w", err)
	}
	for i := range own.Relations {
		own.Relations[i].GuardedBy = keys[own.Relations[i].OID]
	}
	own.KeepConditions(l.snapshot.Snapshot)
	own.AddFixed(l.snapshot.Snapshot)
	return bind.NewSchema(own, shardedTables(t, own), referenceTables(t)...), nil
}

func (l *loaded) fits(t *topology.Topology) bool {
	known := l.topology.Load()
	if known == t {
		return true
	}
	same := func(a, b topology.Table) bool {
		return a.Kind == b.Kind && a.MayHaveCopies() == b.MayHaveCopies() && shardedTable(a) == shardedTable(b)
	}
	if known.Home() != t.Home() || !slices.EqualFunc(known.Tables(), t.Tables(), same) {
		return false
	}
	l.topology.Store(t)
	return true
}

func needsCatalog(t *topology.Topology) bool {
	return len(t.Shards) > 1 || len(t.Shards) == 1 && slices.ContainsFunc(t.Tables(), isPlaced)
}

func isPlaced(t topology.Table) bool { return isSharded(t) || t.MayHaveCopies() }

func isSharded(t topology.Table) bool { return t.Kind == topology.ShardedTable }

func shardedTable(t topology.Table) bind.ShardedTable {
	return bind.ShardedTable{Name: t.Name, Column: t.Column, Switching: t.Step == topology.TableSwitching}
}

// Reload returns once a load that began after the call has ended. Concurrent calls share one. If the catalogs have not
// changed, it costs the home shard one small query. ctx ends only the wait.
func (s *Source) Reload(ctx context.Context) error {
	return s.loads.Do(ctx, func(ctx context.Context) (err error) {
		if p := s.panics.Run(func() { err = s.load(ctx) }); p != nil { // clients write the definitions that it reads
			return p
		}
		if err == nil {
			s.verified.Store(s.loads.Begun())
			s.setAside.Store(false)
		}
		return err
	})
}

// errCopied means that a load has got only another shard's copy of the catalogs, which may be outdated.
var errCopied = errors.New("the home shard's system catalogs cannot be read, and another shard's copy may be older")

// CatchUp returns once Current gives no schema that is older than home, a snapshot of the home shard that the watcher
// has given. It asks no shard if the schema was built from the same catalogs.
func (s *Source) CatchUp(ctx context.Context, home *schema.Snapshot) error {
	if l := s.loaded.Load(); l != nil && l.snapshot.Stamp == home.Stamp {
		return nil
	}
	if err := s.Reload(ctx); err != nil {
		return err
	}
	if l := s.loaded.Load(); l != nil && l.copied {
		return errCopied
	}
	return nil
}

func (s *Source) load(ctx context.Context) error {
	t := s.topologies.Current()
	if t == nil || len(t.Shards) == 0 || !needsCatalog(t) && !s.Wanted() {
		s.install(nil)
		return nil
	}
	last := s.loaded.Load()
	snapshot, err := s.watcher.Refresh(ctx, t.Home())
	// An Expire says that the catalogs have changed, which a copy may not have followed.
	likeNew := last == nil && s.outdated.Load() == 0 || s.setAside.Load()
	copied := err != nil && likeNew && s.board != nil && ctx.Err() == nil
	if copied {
		snapshot = s.readCopy(ctx, t)
	}
	if snapshot == nil {
		return err
	}
	if last != nil && !copied && last.snapshot.Stamp == snapshot.Stamp && last.fits(t) {
		s.install(last)
		return nil
	}
	next := &loaded{snapshot: snapshot, copied: copied}
	next.schema = bind.NewSchema(snapshot.Snapshot, shardedTables(t, snapshot.Snapshot), referenceTables(t)...)
	if len(t.Shards) > 1 && !copied {
		next.functions, _ = s.watcher.FunctionDigests(ctx, t.Home())
	}
	next.topology.Store(t)
	s.install(next)
	return nil
}

// readCopy returns what the sidecars that run have last read of the home shard, from the first other shard to answer.
// It returns nil if none does.
func (s *Source) readCopy(ctx context.Context, t *topology.Topology) *schema.Snapshot {
	for _, sh := range t.Shards {
		if sh.Name == t.Home() {
			continue
		}
		var copied schema.Snapshot
		if described, err := s.board.Copy(ctx, sh.Name); err == nil && json.Unmarshal(described, &copied.Snapshot) == nil {
			copied.KeepConditions(pgcatalog.Snapshot{})
			return &copied
		}
	}
	return nil
}

// shardedTables lists the tables that are recorded as sharded, and those that have the guard and no record. The guard
// names the column, since it follows a renaming.
func shardedTables(t *topology.Topology, c pgcatalog.Snapshot) []bind.ShardedTable {
	var tables []bind.ShardedTable
	guardedBy := map[string]string{}
	for _, r := range c.Relations {
		if r.GuardedBy == "" {
			continue
		}
		name := r.Schema + "." + r.Name
		if guardedBy[name] = r.GuardedBy; t.Table(name) == nil {
			tables = append(tables, bind.ShardedTable{Name: name, Column: r.GuardedBy})
		}
	}
	for _, record := range t.Tables() {
		if isSharded(record) {
			record.Column = cmp.Or(guardedBy[record.Name], record.Column)
			tables = append(tables, shardedTable(record))
		}
	}
	return tables
}

func referenceTables(t *topology.Topology) (tables []bind.ReferenceTable) {
	for _, record := range t.Tables() {
		if record.MayHaveCopies() {
			tables = append(tables, bind.ReferenceTable{Name: record.Name, Complete: record.Kind == topology.ReferenceTable})
		}
	}
	return tables
}
