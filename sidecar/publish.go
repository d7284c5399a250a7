package sidecar

import (
	"cmp"

	"ringside/cache"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// beforePublish gives every component the servers of a topology, so that their connections exist when it is published.
func (s *Sidecar) beforePublish(t *topology.Topology) {
	was := s.topology.Current()
	s.reporter.Losses.Note(was, t, s.handover.Progress(), s.log)
	reconcile.LimitTrust(s.servers.Trust, was, t)
	servers := make([]cache.ServerConfig, len(t.Caches))
	for i, c := range t.Caches {
		servers[i] = s.serverConfig(c)
		servers[i].Cluster = feed.WatcherID(t)
	}
	if err := s.servers.Apply(servers); err != nil {
		s.log.Error("connections to cache servers", "error", err)
	}
	shards := make([]origin.ShardConfig, len(t.Shards))
	for i, sh := range t.Shards {
		shards[i] = origin.ShardConfig{Name: sh.Name, DSN: s.dsn(sh), MaxConnections: sh.MaxConnections}
		for _, dsn := range s.cfg.Shard(sh.Name).Replicas {
			shards[i].Replicas = append(shards[i].Replicas, string(dsn))
		}
	}
	if err := s.fleet.Apply(shards); err != nil {
		s.log.Error("connections to shards", "error", err)
	}
	if err := s.follower.Apply(t, s.directDSN); err != nil {
		s.log.Error("following changes on the shards", "error", err)
	}
	s.peers.ShareBudget(t)
	s.budgetDescriptors(t)
	s.proxy.Prepare(t)
}

// afterPublish has the event loops take the new topology, including the idle ones.
func (s *Sidecar) afterPublish() { s.proxy.Wake() }

// dsn returns a shard's connection string. The topology's has no password, so the configuration's comes first.
func (s *Sidecar) dsn(sh topology.Shard) string {
	return cmp.Or(string(s.cfg.Shard(sh.Name).DSN), sh.DSN)
}

// directDSN returns the connection string for work that needs a session of its own on a shard's server, which a
// transaction pooler does not give. It is dsn unless the shard has a direct_dsn.
func (s *Sidecar) directDSN(sh topology.Shard) string {
	return cmp.Or(string(s.cfg.Shard(sh.Name).DirectDSN), sh.DirectDSN, s.dsn(sh))
}

func (s *Sidecar) serverConfig(c topology.Cache) cache.ServerConfig {
	cred := s.access.of(c.Name)
	return cache.ServerConfig{
		Name: c.Name, Addr: c.Addr, Username: cred.Username, Password: cred.Password, TLS: cred.TLS, RunID: c.RunID,
	}
}
