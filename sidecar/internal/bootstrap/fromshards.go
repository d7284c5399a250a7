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
	"ringside/internal/each"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// This file finds the first topology on the shards, for a sidecar that has neither the catalog nor a saved one.
//
// A shard's copy was in the catalog once, and may be behind it. That does no harm, as with a saved topology: each
// shard's own view governs its rows, and the cache servers' markers refuse a ring that is too old. But a shard that was
// restored could agree with its own old copy about rows that have moved since:
//
//  1. Shard s2 is backed up.
//  2. A move gives some of its vnodes to s1, where clients change their rows.
//  3. s1 and the catalog fail, and s2 is restored.
//  4. A new sidecar takes the topology from s2, and reads those rows there.
//
// So one of the shards must have had a topology from the catalog since its server started.

// otherShardsWait is how long the other shards are waited for once one has given a usable topology.
const otherShardsWait = 500 * time.Millisecond

var (
	errNoCopy   = errors.New("no shard that answers has a topology")
	errRestored = errors.New("the shards that answer have restarted since the catalog last confirmed their topology, " +
		"so they may be old backups")
)

// askShards returns the latest topology of the configuration's shards. caches returns the states of its cache servers.
func askShards(
	ctx context.Context, cfg *config.Config, caches func() []deployment.CacheState, log *slog.Logger,
) (deployment.Offer, error) {
	copies := readCopies(ctx, cfg, log)
	markers := each.Map(caches(), func(s deployment.CacheState) topology.Marker { return s.Marker })
	t, err := chooseCopy(copies, markers)
	if err != nil {
		return deployment.Offer{}, err
	}
	offer := deployment.Offer{Topology: t}
	return offer, offer.CheckShards(cfg, caches())
}

// shardCopy is the answer of the shard that the configuration lists under name.
type shardCopy struct {
	name string
	deployment.Database
}

func readCopies(ctx context.Context, cfg *config.Config, log *slog.Logger) []shardCopy {
	ctx, cancel := context.WithTimeout(ctx, setUpTimeout)
	defer cancel()
	copies := make([]shardCopy, len(cfg.Shards))
	enough := sync.OnceFunc(func() { time.AfterFunc(otherShardsWait, cancel) })
	each.Parallel(cfg.Shards, func(i int, sh config.Shard) {
		db, err := deployment.IdentifyShard(ctx, string(sh.DSN), max(feed.Timeout, cfg.Limits.ShardConnectTimeout))
		if err != nil {
			log.Debug("cannot read the topology from a shard", "shard", sh.Name, "error", err)
			return
		}
		if copies[i] = (shardCopy{sh.Name, db}); db.Current {
			enough()
		}
	})
	return copies
}

// chooseCopy returns the latest of the copies, if all of the configuration's servers agree on the cluster. Pure.
func chooseCopy(copies []shardCopy, markers []topology.Marker) (*topology.Topology, error) {
	copies = slices.DeleteFunc(slices.Clone(copies), func(c shardCopy) bool { return c.Topology == nil })
	if len(copies) == 0 {
		return nil, errNoCopy
	}
	latest := copies[0].Topology
	for _, c := range copies {
		if c.Topology.Epoch > latest.Epoch {
			latest = c.Topology
		}
	}
	for _, c := range copies {
		if err := c.Belongs(latest, c.name); err != nil {
			return nil, fmt.Errorf("the dsn of shard %s may be wrong: %w", c.name, err)
		}
	}
	marked := slices.ContainsFunc(markers, func(m topology.Marker) bool { return m.Cluster != "" })
	if marked && topology.Latest(markers, latest.ID()).Cluster == "" {
		return nil, fmt.Errorf("the shards belong to %v, and the cache servers to another", latest.Identity())
	}
	// A shard that was removed has kept the topology of that time.
	if !slices.ContainsFunc(copies, func(c shardCopy) bool { return c.Current && latest.ShardIndex(c.name) >= 0 }) {
		return nil, errRestored
	}
	return latest, nil
}
