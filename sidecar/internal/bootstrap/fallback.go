package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"ringside/internal/deployment"
	"ringside/internal/wait"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/topology"
)

// A peer's topology that was refused stands for a time that grows between these, since each visit adds a member to the
// peers' lists.
const firstRevisit, lastRevisit = 2 * time.Second, 5 * time.Minute

// source says where a substitute comes from, in the words of the log.
type source string

const (
	fromDataDir source = "the saved topology"
	fromShards  source = "the topology of the shards"
	fromPeers   source = "the topology of another sidecar"
)

// substitute is a topology that stands in for the catalog's.
type substitute struct {
	deployment.Offer
	source source
}

// fallback searches for a substitute: the saved topology if there is one, and otherwise that of the shards or of a
// running sidecar. It writes to no server.
type fallback struct {
	saved    *topology.Topology // may be nil
	config   func() *config.Config
	obstacle *obstacle
	log      *slog.Logger

	offer   deployment.Offer // of the last visit that brought one
	visits  int              // that brought one
	revisit time.Time        // no visit is due before
}

// search returns nil only when ctx has ended.
func (f *fallback) search(ctx context.Context) *substitute {
	for tries := 1; ctx.Err() == nil; tries++ {
		found, err := f.attempt(ctx)
		if err == nil {
			return found
		}
		if ctx.Err() == nil {
			f.obstacle.noteFallback(err, f.log)
		}
		pause(ctx, tries)
	}
	return nil
}

func (f *fallback) attempt(ctx context.Context) (*substitute, error) {
	d, err := deployment.New(f.config())
	if err != nil {
		return nil, err
	}
	if f.saved != nil {
		if !d.Recognizes(ctx, f.saved) {
			return nil, fmt.Errorf("the topology in %s has none of this file's servers, as on a copy of another machine: "+
				"start the catalog, or list the cluster's cache servers", d.Config.DataDir)
		}
		return &substitute{deployment.Offer{Topology: f.saved}, fromDataDir}, nil
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	caches := sync.OnceValue(func() []deployment.CacheState { return askCaches(ctx, d) })
	var ofShards, ofPeers deployment.Offer
	var shardsErr, peersErr error
	var asking sync.WaitGroup
	asking.Go(func() {
		if ofShards, shardsErr = askShards(ctx, d.Config, caches, f.log); shardsErr == nil {
			cancel()
		}
	})
	asking.Go(func() {
		if ofPeers, peersErr = f.askPeers(ctx, d.Config, caches()); peersErr == nil {
			cancel()
		}
	})
	asking.Wait()
	switch {
	case shardsErr == nil:
		return &substitute{ofShards, fromShards}, nil
	case peersErr == nil:
		return &substitute{ofPeers, fromPeers}, nil
	}
	return nil, fmt.Errorf("%w; and %w", shardsErr, peersErr)
}

// askCaches returns the states of the configuration's cache servers. A silent one delays the start only briefly.
func askCaches(ctx context.Context, d *deployment.Deployment) []deployment.CacheState {
	ctx, cancel := context.WithTimeout(ctx, max(time.Second, 2*d.Config.Limits.ConnectTimeout))
	defer cancel()
	return d.AskCaches(ctx)
}

var (
	errNoSeeds   = errors.New("gossip.join names no other sidecar")
	errNoCluster = errors.New("no cache server that answers shows a running cluster")
)

// askPeers returns the topology of the sidecars that use the configuration's cache servers. A file with cache servers
// of its own, as a copy should have, never reaches the gossip of the cluster that its seeds lead to.
func (f *fallback) askPeers(
	ctx context.Context, cfg *config.Config, caches []deployment.CacheState,
) (deployment.Offer, error) {
	clusters := clustersOn(caches, deployment.Scope(cfg))
	switch {
	case !peers.HasSeeds(cfg):
		return deployment.Offer{}, errNoSeeds
	case len(clusters) == 0:
		return deployment.Offer{}, errNoCluster
	}
	if !time.Now().Before(f.revisit) {
		offer, err := visit(ctx, cfg, caches, clusters)
		if err != nil {
			return offer, err
		}
		f.offer = offer
		f.visits++
		f.revisit = time.Now().Add(wait.BackoffAfter(f.visits, firstRevisit, lastRevisit))
	}
	if err := f.offer.CheckPeers(cfg, caches); err != nil {
		return deployment.Offer{}, fmt.Errorf("the topology of the running sidecars does not count: %w", err)
	}
	return f.offer, nil
}

func visit(
	ctx context.Context, cfg *config.Config, caches []deployment.CacheState, clusters []string,
) (offer deployment.Offer, err error) {
	needsAddresses := func(encoded []byte) bool {
		t, err := topology.Decode(encoded)
		return err == nil && deployment.Offer{Topology: t}.CheckPeers(cfg, caches) != nil
	}
	encoded, vouched, err := peers.Visit{Clusters: clusters, NeedsAddresses: needsAddresses}.Run(ctx, cfg)
	if err != nil {
		return offer, err
	}
	t, err := topology.Decode(encoded)
	return deployment.Offer{Topology: t, Vouched: vouched}, err
}

// clustersOn returns the ids of the clusters that may use the cache servers; "" stands for one of format 1. Pure.
func clustersOn(caches []deployment.CacheState, scope string) (ids []string) {
	for _, s := range caches {
		switch {
		case s.Marker.Cluster != "" && s.Marker.Scope != scope: // of a cluster without a catalog
		case s.Marker.Epoch > 0:
			ids = append(ids, s.Marker.Cluster)
		default: // the marker may have been evicted
			ids = append(ids, s.Clusters()...)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
