package bootstrap

import (
	"maps"
	"slices"

	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/internal/keyplace"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// listedDatabases returns the databases of the configuration. The pool of twemproxy is among them unless the markers
// show that the cluster has placed its keys otherwise, as it does after their adoption.
func (s *Starter) listedDatabases(
	cl cluster, caches []topology.Cache, surveys map[string]handover.Sight,
) []topology.Database {
	listed := deployment.ListedDatabases(s.Config)
	if s.Config.Redis.Twemproxy == nil {
		return listed
	}
	markers := each.Map(slices.Sorted(maps.Keys(surveys)), func(name string) topology.Marker {
		return surveys[name].Marker
	})
	pooled, err := topology.FoundWith(cl.ID, caches, nil, listed, false)
	if err != nil || !pooled.OtherRing(topology.Latest(markers, cl.ID)) {
		return listed // the caller meets the error again
	}
	return slices.DeleteFunc(listed, func(d topology.Database) bool { return d.Pool != nil })
}

// logPool says whether a pool of twemproxy places the keys of t, if there is one in t or in the configuration.
func (s *Starter) logPool(t *topology.Topology) {
	switch pool := keyplace.PoolOf(t); {
	case pool.Intact():
		s.Log.Info("the keys are placed as twemproxy places them, until `ringside cache adopt`",
			"hash", pool.Hash, "distribution", pool.Distribution)
	case pool == nil && s.Config.Redis.Twemproxy != nil && !t.Undecided():
		s.Log.Warn("the key twemproxy is ignored, since the cluster places its keys on the ring: twemproxy does not "+
			"find them", "cure", "remove the key from the file")
	}
}
