package bootstrap

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"ringside/cache"
	"ringside/shard/origin"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// lineage is the cluster that a first topology belongs to.
type cluster struct {
	topology.Identity
	// running: other sidecars serve the cluster already, by a topology that is about to replace this one.
	running bool
}

// lineageOf decides it for a sidecar without a catalog, by what the cache servers show. The id is empty where they
// show none; then a new one is needed.
func clusterOfMarkers(sights map[string]handover.Sight, scope string) cluster {
	var marked, watched cluster
	called := false
	for _, name := range slices.Sorted(maps.Keys(sights)) {
		s := sights[name]
		if s.Marker.Cluster != "" && s.Marker.Scope != scope {
			continue
		}
		running := len(s.Onlookers) > 0 || s.Marker.Epoch > 1
		switch {
		case s.Marker.Cluster != "" && marked.ID == "":
			marked.Format, marked.ID = topology.NewestFormat, s.Marker.Cluster
		case s.Marker.Epoch > 0 && marked.Format == 0:
			marked.Format = topology.Format1
		}
		marked.running = marked.running || running && s.Marker.Epoch > 0
		called = called || s.Callers
		for _, o := range s.Onlookers {
			switch {
			case s.Marker.Epoch > 0 || watched.Format != 0:
			case o.Cluster == cache.NoID:
				watched = cluster{topology.Identity{Format: topology.Format1}, true}
			case o.Cluster != "":
				watched = cluster{topology.Identity{Format: topology.NewestFormat, ID: o.Cluster}, true}
			}
		}
	}
	switch {
	case marked.Format != 0:
		return marked
	case watched.Format != 0:
		return watched
	case called: // by a sidecar that has not probed yet; one of format 2 would have marked the server before
		return cluster{topology.Identity{Format: topology.Format1}, true}
	}
	return cluster{Identity: topology.Identity{Format: topology.NewestFormat}}
}

// takenShardError says that a shard of the configuration belongs to a cluster that the catalog does not hold.
type foreignShardError struct {
	shard   string
	cluster topology.Identity
}

func (e *foreignShardError) Error() string {
	return fmt.Sprintf("the catalog is empty, but the database of shard %s belongs to %v: name that cluster's catalog or "+
		"restore it (docs/OPERATIONS.md, Disaster recovery); if the cluster is gone for good, drop the schema ringside there", e.shard, e.cluster)
}

// catalogLineage decides it for a sidecar whose catalog is empty. kept is the topology of its last start, or nil.
func (s *Starter) clusterOfShards(ctx context.Context, sights map[string]handover.Sight, kept *topology.Topology) (cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, setUpTimeout)
	defer cancel()
	copies := make([][]byte, len(s.Config.Shards))
	var wg sync.WaitGroup
	for i, sh := range s.Config.Shards {
		wg.Go(func() { copies[i], _ = origin.ReadTopology(ctx, string(sh.DSN)) }) // one that is down is checked when it is up
	}
	wg.Wait()
	l := cluster{Identity: topology.Identity{Format: topology.NewestFormat, ID: topology.NewID()}}
	for i, encoded := range copies {
		switch theirs, err := topology.Identify(encoded); {
		case err != nil:
		case theirs.Format == topology.Format1:
			l = cluster{Identity: topology.Identity{Format: topology.Format1}}
		default:
			return l, &foreignShardError{shard: s.Config.Shards[i].Name, cluster: theirs}
		}
	}
	// Where all was wiped but the sidecars' data_dir, the others must not take the new catalog for another cluster's.
	marked := slices.ContainsFunc(slices.Collect(maps.Values(sights)), func(s handover.Sight) bool { return s.Marker.Cluster != "" })
	if kept != nil && !marked && l.ID != "" {
		l.Format, l.ID = kept.Format(), kept.ID()
	}
	return l, nil
}
