package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"ringside/cache"
	"ringside/shard/catalog"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

const (
	// bootPatience is how long a sidecar that has nothing kept asks a catalog that is there and does not answer in time: many sidecars may start at once, or its
	// server is starting itself. One that is not there, or refuses, is said at once.
	catalogWait  = 30 * time.Second
	catalogRetry = 500 * time.Millisecond
)

// Starter holds what the start of a sidecar works with. Set the fields before use.
type Starter struct {
	Config   *config.Config
	Timing   reconcile.Timing
	File     string // where the feed saves the topology
	Topology *topology.Holder
	Feed     *feed.Feed
	Fleet    *origin.Fleet
	Handover *handover.Carrier
	Health   *reconcile.Health
	// ServerConfig adds this sidecar's credentials to a cache server of a topology.
	ServerConfig func(topology.Cache) cache.ServerConfig
	Log          *slog.Logger
}

// Start publishes the first topology and returns it.
func (s *Starter) Start(ctx context.Context) (*topology.Topology, error) {
	t, err := s.firstTopology(ctx)
	if err != nil {
		return nil, err
	}
	s.warnOfDifferences(t)
	s.warnOfKeys(t)
	s.Feed.Publish(t)
	s.markServers(ctx, t)
	return t, nil
}

// firstTopology finds the topology to begin with: the catalog's; if that cannot be asked, the one kept from the last time; if there is none
// anywhere, a new one made from the configuration, unless another sidecar was quicker.
func (s *Starter) firstTopology(ctx context.Context) (*topology.Topology, error) {
	kept, err := topology.LoadFile(s.File)
	if err != nil {
		s.Log.Warn("the topology kept from the last time is of no use", "error", err)
	}
	if kept != nil && kept.Undecided() {
		kept = nil
	}
	if s.Feed.Catalog() == nil {
		if kept != nil {
			return kept, nil
		}
		return s.bootstrap(ctx, nil)
	}
	t, err := s.askCatalog(ctx, kept)
	for began := time.Now(); err != nil && kept == nil && catalog.IsBusy(err) && time.Since(began) < catalogWait && ctx.Err() == nil; {
		s.Log.Warn("the catalog does not answer in time: asking again", "error", err)
		select {
		case <-ctx.Done():
		case <-time.After(catalogRetry):
		}
		t, err = s.askCatalog(ctx, kept)
	}
	if _, wrong := errors.AsType[config.Errors](err); err == nil || wrong {
		return t, err
	}
	if taken, ok := errors.AsType[*foreignShardError](err); ok && (kept == nil || kept.ID() != taken.cluster.ID) {
		return nil, s.Config.At(s.shardPath(taken.shard), taken)
	}
	if kept != nil {
		s.Log.Warn("the catalog cannot be asked: starting with the topology kept from the last time", "epoch", kept.Epoch, "error", err)
		return kept, nil
	}
	return nil, s.Config.At("catalog.dsn", fmt.Errorf("the catalog cannot be asked and no topology is kept from an earlier start in %s: %w", s.Config.DataDir, err))
}

// askCatalog returns the catalog's topology, which is made if there is none.
func (s *Starter) askCatalog(ctx context.Context, kept *topology.Topology) (*topology.Topology, error) {
	t, err := s.Feed.Catalog().Load(ctx, kept)
	if err != nil || t != nil {
		return t, err
	}
	if t, err = s.bootstrap(ctx, kept); err != nil {
		if first, _ := s.Feed.Catalog().Load(ctx, kept); first != nil { // another sidecar has set the shards up meanwhile
			return first, nil
		}
		return nil, err
	}
	return s.Feed.Catalog().Create(ctx, t)
}

// markServers gives the servers of a topology the cluster's marker before clients write to them. Without a catalog the
// first topology has done so, or it is not known yet whether it counts. What fails here, the life cycle does later.
func (s *Starter) markServers(ctx context.Context, t *topology.Topology) {
	if s.Feed.Catalog() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, feed.Timeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, c := range t.Caches {
		if c.RunID != "" && c.State != topology.Down {
			wg.Go(func() { _ = s.Handover.Mark(ctx, c.Name) })
		}
	}
	wg.Wait()
}
