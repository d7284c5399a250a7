package bootstrap

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// cluster identifies the cluster that a first topology belongs to.
type cluster struct {
	topology.Identity
	// running says that other sidecars already serve the cluster, with a topology that is about to replace this one.
	running bool
	// watched says that sidecars are connected now. Without it, running rests on the markers alone.
	watched bool
}

func anyWatched(surveys map[string]handover.Sight) bool {
	watched := func(s handover.Sight) bool { return len(s.Onlookers) > 0 }
	return slices.ContainsFunc(slices.Collect(maps.Values(surveys)), watched)
}

// clusterOfMarkers identifies the cluster of a sidecar without a catalog, from the markers and connections on the cache
// servers. The id is empty if they show none; a cluster of the newest format then needs a new one.
func clusterOfMarkers(surveys map[string]handover.Sight, scope string) cluster {
	var marked, watched cluster
	hasCallers := false
	for _, name := range slices.Sorted(maps.Keys(surveys)) {
		s := surveys[name]
		if s.Marker.Cluster != "" && s.Marker.Scope != scope {
			continue
		}
		running := len(s.Onlookers) > 0 || s.Marker.Epoch > 1
		switch {
		case s.Marker.Cluster != "" && marked.ID == "":
			marked.Identity = s.Marker.Identity()
		case s.Marker.Cluster != "" && s.Marker.Cluster == marked.ID: // another server may have missed an upgrade
			marked.Format = max(marked.Format, s.Marker.Format)
		case s.Marker.Epoch > 0 && marked.Format == 0:
			marked.Format = topology.Format1
		}
		marked.running = marked.running || running && s.Marker.Epoch > 0
		hasCallers = hasCallers || s.Callers
		for _, o := range s.Onlookers {
			switch {
			case s.Marker.Epoch > 0 || watched.Format != 0:
			case o.Cluster == cache.NoID:
				watched = cluster{Identity: topology.Identity{Format: topology.Format1}, running: true}
			case o.Cluster != "":
				// A watcher does not name its format. If that is later, its topology supersedes this one.
				watched = cluster{Identity: topology.Identity{Format: topology.Format2, ID: o.Cluster}, running: true}
			}
		}
	}
	switch {
	case marked.Format != 0:
		return marked
	case watched.Format != 0:
		return watched
	case hasCallers:
		// A sidecar sends plain keys but has not probed yet. One of format 2 would have marked the server first.
		return cluster{Identity: topology.Identity{Format: topology.Format1}, running: true}
	}
	return cluster{Identity: topology.Identity{Format: topology.NewestFormat}}
}

// foreignShardError says that a configured shard belongs to a cluster that the catalog does not hold.
type foreignShardError struct {
	shard   string
	cluster topology.Identity
}

func (e *foreignShardError) Error() string {
	return fmt.Sprintf("the catalog is empty, but the database of shard %s belongs to %v: name that cluster's catalog or "+
		"restore it (docs/operate/runbook.md#disaster-recovery); if the cluster is gone for good, "+
		"drop the schema ringside there",
		e.shard, e.cluster)
}

// clusterOfShards identifies the cluster of a sidecar whose catalog is empty, from the topologies stored on the shards.
// saved is the topology from its last run, or nil.
func (s *Starter) clusterOfShards(
	ctx context.Context, surveys map[string]handover.Sight, saved *topology.Topology,
) (cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, setUpTimeout)
	defer cancel()
	stored := each.ParallelMap(s.Config.Shards, func(sh config.Shard) []byte {
		body, _ := origin.ReadTopology(ctx, string(sh.DSN)) // a shard that is down is checked when it comes up
		return body
	})
	cl := cluster{Identity: topology.Identity{Format: topology.NewestFormat, ID: topology.NewID()}}
	for i, encoded := range stored {
		switch theirs, err := topology.Identify(encoded); {
		case err != nil:
		case theirs.Format == topology.Format1:
			cl = cluster{Identity: topology.Identity{Format: topology.Format1}}
		default:
			return cl, &foreignShardError{shard: s.Config.Shards[i].Name, cluster: theirs}
		}
	}
	// If everything but the sidecars' data_dir was wiped, keep the saved identity. Otherwise the other sidecars would
	// take the new catalog for another cluster's.
	marked := slices.ContainsFunc(slices.Collect(maps.Values(surveys)), func(s handover.Sight) bool {
		return s.Marker.Cluster != ""
	})
	if saved != nil && !marked && cl.ID != "" {
		cl.Format, cl.ID = saved.Format(), saved.ID()
	}
	return cl, nil
}
