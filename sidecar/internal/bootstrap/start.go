package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/internal/topologycopy"
	"ringside/internal/wait"
	"ringside/shard/catalog"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

const (
	// catalogWait is how long a sidecar without a saved topology retries a catalog that is reachable but slow, if no
	// shard gives it one: many sidecars may be starting at once, or PostgreSQL itself may be.
	catalogWait = 30 * time.Second
	// The pause between those attempts lies between these, before jitter.
	firstCatalogRetry, lastCatalogRetry = 500 * time.Millisecond, 4 * time.Second
	// busyTries is how often a catalog may refuse a session before the shards are asked.
	busyTries = 2
)

// Starter runs the steps of a sidecar's start. Set the fields before use.
type Starter struct {
	Config   *config.Config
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
}

// Start publishes the first topology and returns it.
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

// firstTopology returns the topology to start with: the catalog's; if the catalog cannot be read, the one saved by the
// last run, or else the shards'; if none exists, a new one from the configuration, unless another sidecar creates
// one first. Without a catalog, it is the later of the saved one and the cache servers' copy.
func (s *Starter) firstTopology(ctx context.Context) (*topology.Topology, error) {
	saved, err := topology.LoadFile(s.File)
	if err != nil {
		s.Log.Warn("ignoring the saved topology", "error", err)
	}
	if saved != nil && saved.Undecided() {
		saved = nil
	}
	if s.Feed.Catalog() == nil {
		if saved == nil {
			return s.create(ctx, nil)
		}
		if s.Copies == nil {
			return saved, nil
		}
		return cmp.Or(s.takeCopy(s.Copies.FindLater(ctx, saved)), saved), nil
	}
	d, err := deployment.New(s.Config)
	if err != nil {
		return nil, err
	}
	s.endTurn = s.awaitTurn(ctx)
	t, err := s.loadChecked(ctx, d, saved)
	began := time.Now()
	for tries := 1; saved == nil && errors.Is(err, catalog.ErrUnavailable) && ctx.Err() == nil; tries++ {
		// A server that answers that it is full, or starting, is probably a shard's too, and gets no further sessions.
		if answered := catalog.IsBusy(err) && !errors.Is(err, context.DeadlineExceeded); !answered || tries > busyTries {
			copied, refusal := s.fromShards(ctx)
			if refusal == nil {
				s.Log.Warn("the catalog is unavailable: starting with the topology of the shards",
					"epoch", copied.Epoch, "error", err)
				return copied, nil
			}
			if !catalog.IsBusy(err) || time.Since(began) >= catalogWait {
				err = fmt.Errorf("%w; and %w", err, refusal)
				break
			}
		}
		s.Log.Warn("the catalog timed out; retrying", "error", err)
		pause := wait.BackoffAfter(tries, firstCatalogRetry, lastCatalogRetry)
		_ = wait.Sleep(ctx, pause/2+rand.N(pause))
		t, err = s.loadChecked(ctx, d, saved)
	}
	if err == nil {
		return t, nil
	}
	if _, invalid := errors.AsType[config.Errors](err); invalid {
		return nil, err
	}
	if foreign, ok := errors.AsType[*foreignShardError](err); ok && (saved == nil || saved.ID() != foreign.cluster.ID) {
		return nil, s.Config.At(s.shardPath(foreign.shard), foreign)
	}
	if saved != nil && !d.Recognizes(ctx, saved) {
		return nil, s.Config.At("catalog.dsn", fmt.Errorf("the catalog cannot be asked, and the topology in %s has none "+
			"of this file's servers, as on a copy of another machine: start the catalog, or list the cluster's cache "+
			"servers: %w", s.Config.DataDir, err))
	}
	if saved != nil {
		s.Log.Warn("the catalog is unavailable: starting with the saved topology",
			"epoch", saved.Epoch, "error", err)
		return saved, nil
	}
	return nil, s.Config.At("catalog.dsn", fmt.Errorf(
		"the catalog cannot be asked and no topology is kept from an earlier start in %s: %w", s.Config.DataDir, err))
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
