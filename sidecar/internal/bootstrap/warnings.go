package bootstrap

import (
	"fmt"
	"slices"

	"ringside/internal/keyplace"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/topology"
)

// warnOfDifferences logs where the configuration differs from t. An existing topology takes precedence, so such edits
// of the configuration have no effect, except that reconcile.AddressReconciler may take a cache server's address.
func (s *Starter) warnOfDifferences(t *topology.Topology) {
	configured := map[string]bool{}
	for _, c := range s.Config.Caches {
		configured["cache server "+c.Name] = true
		if i := t.CacheIndex(c.Name); i < 0 {
			s.Log.Info("the configuration lists a cache server that the cluster does not have: `ringside cache add` adds it",
				"server", c.Name)
		} else if c.Sentinel == nil && t.Caches[i].Addr != c.Addr || t.Caches[i].Weight != uint32(c.Weight) {
			s.Log.Warn("the configuration of a cache server is not the cluster's, and is ignored", "server", c.Name)
		} else if mode := topology.Mode(c.PlainKeys); mode != topology.Auto && mode != t.Caches[i].PlainKeys {
			remedy := fmt.Sprintf("ringside cache set %s --plain-keys %s", c.Name, mode)
			if t.Format() == topology.Format1 {
				remedy = "ringside cluster upgrade"
			}
			s.Log.Warn("plain_keys of a cache server is not the cluster's, and is ignored",
				"server", c.Name, "cure", remedy)
		}
	}
	for _, sh := range s.Config.Shards {
		configured["shard "+sh.Name] = true
		const differs = "the configuration of a shard is not the cluster's, and is ignored"
		switch i := t.ShardIndex(sh.Name); {
		case i < 0:
			s.Log.Info("the configuration lists a shard that the cluster does not have: `ringside shard add` adds it",
				"shard", sh.Name)
		case t.Shards[i].MaxConnections != sh.MaxConnections:
			s.Log.Warn(differs, "shard", sh.Name, "max_connections", t.Shards[i].MaxConnections, "cure",
				fmt.Sprintf("ringside shard set %s --max-connections %d, or change the file", sh.Name, sh.MaxConnections))
		case t.Shards[i].Weight != uint32(sh.Weight):
			s.Log.Warn(differs, "shard", sh.Name)
		}
	}
	for _, c := range t.Caches {
		if !configured["cache server "+c.Name] {
			s.Log.Info("the cluster has a cache server that the configuration does not list", "server", c.Name)
		}
	}
	for _, sh := range t.Shards {
		if !configured["shard "+sh.Name] {
			s.Log.Info("the cluster has a shard that the configuration does not list", "shard", sh.Name)
		}
	}
}

// noteUncached logs what the configuration would cache and the cluster does not.
func (s *Starter) noteUncached(t *topology.Topology) {
	if s.Config.Postgres == nil {
		return
	}
	if s.Config.Postgres.CacheNewTables && !t.Results().Follows {
		s.Log.Warn("new tables are not cached, since postgres.cache_new_tables counts only in a new cluster",
			"cure", tables.FollowCure(t))
	}
	uncached := slices.DeleteFunc(slices.Clone(s.Config.Postgres.CachedTables), func(name string) bool {
		return len(tables.CachedNamed(t, name)) > 0
	})
	if len(uncached) > 0 {
		s.Log.Info("the configuration lists tables that the cluster does not cache: `ringside table cache` adds them",
			"tables", uncached)
	}
}

// warnOfKeys logs what will happen to keys that were on the servers before ringside.
func (s *Starter) warnOfKeys(t *topology.Topology) {
	var misplaced int64
	for _, c := range t.Caches {
		misplaced += c.Strays.Count
		if c.Kept == topology.CameWithKeys && c.PlainKeys == topology.Disposable {
			s.Log.Warn("a cache server came with keys, and plain_keys says disposable: it is emptied when it restarts",
				"server", c.Name)
		}
	}
	s.logPool(t)
	if t.Unadopted() && keyplace.PoolOf(t) == nil {
		s.Log.Warn("keys lie on cache servers that do not own them: clients cannot read them, and the ring cannot change, "+
			"until `ringside cache adopt` has carried them to their owners", "keys", misplaced)
	}
}
