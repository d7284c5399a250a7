package sidecar

import (
	"cmp"

	"ringside/cache"
	"ringside/internal/schema"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// beforePublish gives every component the servers of a topology, so that their connections exist when it is published.
func (s *Sidecar) beforePublish(t *topology.Topology, catalogs *schema.Watcher) {
	was := s.topology.Current()
	s.reporter.Losses.Note(was, t, s.handover.Progress(), s.log)
	reconcile.LimitTrust(s.servers.Trust, was, t)
	s.applyServers(t)
	s.peers.ShareBudget(t)
	s.budgetDescriptors(t)
	s.proxy.Prepare(t)
	if was != nil {
		forgetRemovedShards(catalogs, was, t)
	}
}

func forgetRemovedShards(catalogs *schema.Watcher, was, now *topology.Topology) {
	for _, sh := range was.Shards {
		if now.ShardIndex(sh.Name) < 0 {
			catalogs.Forget(sh.Name)
		}
	}
}

// afterPublish has the event loops take the new topology, including the idle ones.
func (s *Sidecar) afterPublish() {
	s.proxy.Wake()
	if s.postgres != nil {
		s.postgres.Wake()
	}
}

// applyServers gives the servers of t, with this sidecar's passwords, to the components that connect to them. With nil
// it gives them the last servers again, after a reload.
func (s *Sidecar) applyServers(t *topology.Topology) {
	s.applying.Lock()
	defer s.applying.Unlock()
	if t = cmp.Or(t, s.applied); t == nil {
		return
	}
	s.applied = t
	s.applyCaches(t)
	s.applyShards(t)
}

func (s *Sidecar) applyCaches(t *topology.Topology) {
	servers := make([]cache.ServerConfig, len(t.Caches))
	for i, c := range t.Caches {
		servers[i] = s.loaded.serverConfig(c)
		servers[i].Cluster = feed.WatcherID(t)
	}
	if err := s.servers.Apply(servers); err != nil {
		s.log.Error("connections to cache servers", "error", err)
	}
}

func (s *Sidecar) applyShards(t *topology.Topology) {
	shards := make([]origin.ShardConfig, len(t.Shards))
	for i, sh := range t.Shards {
		shards[i] = origin.ShardConfig{
			Name: sh.Name, DSN: s.loaded.dsn(sh), DirectDSN: s.loaded.directDSN(sh), MaxConnections: sh.MaxConnections,
		}
		for _, dsn := range s.loaded.current().Shard(sh.Name).Replicas {
			shards[i].Replicas = append(shards[i].Replicas, string(dsn))
		}
	}
	if err := s.fleet.Apply(shards); err != nil {
		s.log.Error("connections to shards", "error", err)
	}
	if err := s.follower.Apply(t, s.loaded.directDSN); err != nil {
		s.log.Error("following changes on the shards", "error", err)
	}
}
