package bootstrap

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/internal/topologycopy"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

// Starter runs the steps of a sidecar's start. Set the fields before use.
type Starter struct {
	// Config is the configuration of the start. Start replaces it by Loaded while it waits for the catalog.
	Config *config.Config
	Loaded func() *config.Config // as last reloaded
	// Process is the id under which this sidecar probes the cache servers.
	Process   string
	Probation *deployment.Probation
	// Unread reports whether a shard's cached rows are withheld for the WAL from before the start.
	Unread func(*shard.Confirmation) bool

	Timing   reconcile.Timing
	File     string // where the feed saves the topology
	Topology *topology.Holder
	Feed     *feed.Feed
	Fleet    *origin.Fleet
	Servers  *cache.Servers
	Handover *handover.Carrier
	Health   *reconcile.Health
	Tables   *tables.Registry
	Copies   *topologycopy.Finder // nil: the cluster has a catalog
	// ServerConfig adds this sidecar's credentials to a cache server of a topology.
	ServerConfig func(topology.Cache) cache.ServerConfig
	Log          *slog.Logger

	endTurn func()                             // see awaitTurn; nil: the start has none
	found   atomic.Pointer[topologycopy.Found] // by the last search for copies; nil: there was none

	obstacle    obstacle
	unconfirmed atomic.Pointer[confirmation] // nil unless the sidecar is on probation
}

// Start publishes the first topology and returns it. It waits for as long as no server gives it one. The error is that
// of ctx, or one that waiting cannot mend.
func (s *Starter) Start(ctx context.Context) (*topology.Topology, error) {
	t, err := s.firstTopology(ctx)
	if err != nil {
		s.leaveTurn()
		return nil, err
	}
	s.warnOfDifferences(t)
	s.warnOfDatabases(t)
	s.warnOfKeys(t)
	s.noteUncached(t)
	s.Feed.Publish(t)
	s.reportMarker(t)
	s.markServers(ctx, t)
	return t, nil
}

// firstTopology returns the topology to start with: the catalog's; if the catalog cannot be read, a substitute; if none
// exists, a new one from the configuration, unless another sidecar creates one first.
// Without a catalog, it is the later of the saved one and the cache servers' copy.
func (s *Starter) firstTopology(ctx context.Context) (*topology.Topology, error) {
	saved, err := topology.LoadFile(s.File)
	if err != nil {
		s.Log.Warn("ignoring the saved topology", "error", err)
	}
	if saved != nil && saved.Undecided() {
		saved = nil
	}
	switch {
	case s.Feed.Catalog() != nil:
		return s.awaitTopology(ctx, saved)
	case saved == nil:
		return s.create(ctx, nil)
	case s.Copies == nil:
		return saved, nil
	}
	return cmp.Or(s.takeCopy(s.Copies.FindLater(ctx, saved)), saved), nil
}

// Obstacle says why the sidecar has no topology to serve by, or returns nil. Any goroutine may call it.
func (s *Starter) Obstacle() error {
	if s.Topology.Current() == nil {
		return s.obstacle.err()
	}
	return s.ringError()
}

// loadOrCreate returns the catalog's topology, and creates one if the catalog is empty.
func (s *Starter) loadOrCreate(ctx context.Context, saved *topology.Topology) (*topology.Topology, error) {
	t, err := s.Feed.Catalog().Load(ctx, saved)
	if err != nil || t != nil {
		return t, err
	}
	if t, err = s.create(ctx, saved); err != nil {
		// Another sidecar may have created the topology and set the shards up meanwhile.
		if first, _ := s.Feed.Catalog().Load(ctx, saved); first != nil {
			return first, nil
		}
		return nil, err
	}
	if t.RecordsTables() == nil {
		if t, err = s.Tables.Found(ctx, t); err != nil {
			return nil, err
		}
	}
	if p := s.Config.Postgres; p != nil {
		if t, err = s.Tables.FoundCached(ctx, t, p.CachedTables); err != nil {
			return nil, err
		}
	}
	if p := s.Config.Postgres; p != nil && p.CacheNewTables {
		if t, err = s.Tables.FoundFollowing(ctx, t); err != nil {
			return nil, err
		}
	}
	if t, err = topology.FoundNear(t, s.Config.NearSettings()); err != nil {
		return nil, err
	}
	return s.Feed.Catalog().Create(ctx, t)
}

// markServers writes the cluster's marker to the servers of t before clients write to them. Without a catalog it marks
// only the sources of hand-overs: either the servers were marked when t was created, or it is not known yet whether t
// will survive. reconcile.CacheReconciler retries what fails here.
func (s *Starter) markServers(ctx context.Context, t *topology.Topology) {
	ctx, cancel := context.WithTimeout(ctx, feed.Timeout)
	defer cancel()
	each.Parallel(t.Caches, func(_ int, c topology.Cache) {
		// A source whose marker was evicted would get the commands for keys that it has handed over.
		due := s.Feed.Catalog() != nil || t.ID() != "" && t.HandsOverFrom(c.Name)
		if due && c.RunID != "" && c.State != topology.Down {
			_ = s.Handover.Mark(ctx, c.Name)
		}
	})
}
