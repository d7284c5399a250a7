package schemas

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"ringside/internal/panics"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/sidecar/topology"
)

// Shards reads the system catalogs of a shard. *origin.Fleet is one.
type Shards interface {
	CatalogStamp(ctx context.Context, shard string) (string, error)
	SystemCatalog(ctx context.Context, shard string) (stamp string, catalog []byte, err error)
}

// Source hands out the current schema. It is safe for concurrent use.
type Source struct {
	topologies *topology.Holder
	shards     Shards
	board      Board
	panics     *panics.Reporter

	unsharded *bind.Schema
	loaded    atomic.Pointer[loaded]

	wanted   atomic.Bool   // see Want
	outdated atomic.Uint64 // the loads that had begun at the last Expire
	verified atomic.Uint64 // the last load that succeeded

	begun atomic.Uint64 // loads
	turn  chan struct{} // held during a load; guards the fields below
	ended uint64        // the last load that its caller did not cancel
	err   error         // of that load
}

// loaded is a schema with what it was built from.
type loaded struct {
	schema *bind.Schema
	description
	topology atomic.Pointer[topology.Topology] // the last one found to have its records
}

// description is that of the home shard's catalogs.
type description struct {
	stamp      string
	catalog    pgcatalog.Snapshot
	described  []byte // as the shard has given it
	incomplete bool   // a migration has hidden the conditions of a policy
	copied     bool   // it comes from another shard, and has no stamp
}

// New returns a Source that has loaded nothing. Without a board, each sidecar looks for migrations by itself.
func New(topologies *topology.Holder, shards Shards, board Board, reporter *panics.Reporter) *Source {
	return &Source{
		topologies: topologies,
		shards:     shards,
		board:      board,
		panics:     reporter,
		unsharded:  bind.NewSchema(pgcatalog.Snapshot{}, nil),
		turn:       make(chan struct{}, 1),
	}
}

// Current returns the schema for a topology, or nil if none is loaded for its tables or since Expire: then call
// Reload, and ask again with the topology that is current by then. It neither blocks nor allocates.
func (s *Source) Current(t *topology.Topology) *bind.Schema {
	fresh := s.verified.Load() > s.outdated.Load() // first, since a load stores its schema before its number
	if l := s.loaded.Load(); fresh && l != nil && (needsCatalog(t) || s.Wanted()) && l.fits(t) {
		return l.schema
	}
	if !needsCatalog(t) {
		return s.unsharded
	}
	return nil
}

// Want has the catalogs read from now on, even if no name decides where a statement runs. They also tell which
// functions are harmless. Until the next load, and whenever one fails to fit, Current gives a schema without names.
func (s *Source) Want() { s.wanted.Store(true) }

// Wanted reports whether Want was called.
func (s *Source) Wanted() bool { return s.wanted.Load() }

// Expire withholds the schema until a load that begins after the call has succeeded. It does not block.
func (s *Source) Expire() {
	for {
		if last := s.outdated.Load(); s.outdated.CompareAndSwap(last, s.begun.Load()) {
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

// Uncommitted returns the schema of a catalog that a transaction has read in its own session, after its DDL. shardKeys
// has the columns of the guards, by the OIDs of their tables.
func (s *Source) Uncommitted(t *topology.Topology, encoded, shardKeys []byte) (*bind.Schema, error) {
	var own, committed pgcatalog.Snapshot
	var keys map[uint32]string
	if err := cmp.Or(json.Unmarshal(encoded, &own), json.Unmarshal(shardKeys, &keys)); err != nil {
		return nil, fmt.Errorf("reading the transaction's system catalogs: %w", err)
	}
	for i := range own.Relations {
		own.Relations[i].GuardedBy = keys[own.Relations[i].OID]
	}
	if l := s.loaded.Load(); l != nil {
		committed = l.catalog
	}
	own.KeepConditions(committed)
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
// changed, it costs the home shard one small query.
func (s *Source) Reload(ctx context.Context) error {
	earlier := s.begun.Load()
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.ended > earlier {
		return s.err
	}
	number := s.begun.Add(1)
	var err error
	if p := s.panics.Run(func() { err = s.load(ctx) }); p != nil { // clients write the definitions that it reads
		err = p
	}
	if err == nil {
		s.verified.Store(number)
	}
	if ctx.Err() == nil {
		s.ended, s.err = number, err
	}
	return err
}

func (s *Source) load(ctx context.Context) error {
	t := s.topologies.Current()
	if t == nil || len(t.Shards) == 0 || !needsCatalog(t) && !s.Wanted() {
		s.loaded.Store(nil)
		return nil
	}
	last := s.loaded.Load()
	d, err := s.read(ctx, t.Home(), last)
	// An Expire says that the catalogs have changed, which a copy may not have followed.
	if err != nil && last == nil && s.board != nil && s.outdated.Load() == 0 && ctx.Err() == nil {
		if copied, ok := s.readCopy(ctx, t); ok {
			d, err = copied, nil
		}
	}
	if err != nil {
		return fmt.Errorf("reading the system catalogs of shard %s: %w", t.Home(), err)
	}
	if last != nil && last.stamp == d.stamp && last.fits(t) {
		return nil
	}
	next := &loaded{schema: bind.NewSchema(d.catalog, shardedTables(t, d.catalog), referenceTables(t)...), description: d}
	next.topology.Store(t)
	s.loaded.Store(next)
	return nil
}

// read returns the description of a shard, which is that of last if it has not changed.
func (s *Source) read(ctx context.Context, shard string, last *loaded) (d description, err error) {
	var earlier pgcatalog.Snapshot
	if last != nil {
		if d.stamp, err = s.shards.CatalogStamp(ctx, shard); err != nil || d.stamp == last.stamp {
			return last.description, err
		}
		earlier = last.catalog
	}
	if d.stamp, d.described, err = s.shards.SystemCatalog(ctx, shard); err == nil {
		err = json.Unmarshal(d.described, &d.catalog)
	}
	if d.incomplete = !d.catalog.KeepConditions(earlier); d.incomplete {
		d.stamp += "/incomplete" // so that the next load reads it again
	}
	return d, err
}

// readCopy returns what the sidecars that run have last read of the home shard, from the first other shard to answer.
func (s *Source) readCopy(ctx context.Context, t *topology.Topology) (d description, ok bool) {
	for _, sh := range t.Shards {
		if sh.Name == t.Home() {
			continue
		}
		d = description{copied: true}
		if described, err := s.board.Copy(ctx, sh.Name); err == nil && json.Unmarshal(described, &d.catalog) == nil {
			d.catalog.KeepConditions(pgcatalog.Snapshot{})
			return d, true
		}
	}
	return d, false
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
