package sidecar

import (
	"math"
	"slices"
	"syscall"

	"ringside/sidecar/admin"
	"ringside/sidecar/proxy"
	"ringside/sidecar/topology"
)

// How many file descriptors the parts of a sidecar need at most, apart from clients and their private connections.
const (
	// The standard streams, listeners, files and name look-ups, the catalog, and some gossip and admin connections.
	filesOfProcess = 32
	// The poller, its wake-up descriptor, and the one through which a quiet loop waits.
	filesOfLoop = 3
	// Outside the event loops: rows, probes and hand-overs.
	filesOfCacheServer = 16
	// On each event loop: commands in both protocols, tracking, the near cache, and up to eight for subscriptions.
	upstreamsOfCacheServer = 13
	// On each loop of the SQL endpoint: entries of rows, and the near cache.
	readersOfCacheServer = 2
	upstreamsOfDatabase  = 3
	// An event loop reaches a TLS connection through a socket pair.
	filesOfTLSUpstream = 3
	// Beyond a shard's budget: the follower of its log, moves and changes of the schema.
	filesOfShard = 4
)

// budgetDescriptors tells the proxy how many descriptors the servers of t leave to clients.
func (s *Sidecar) budgetDescriptors(t *topology.Topology) {
	var limit syscall.Rlimit // the Go runtime has raised the soft limit as far as it can
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		s.log.Warn("the limit of open files is not known, so only redis.max_clients limits clients", "error", err)
		return
	}
	perUpstream := 1
	if slices.ContainsFunc(t.Caches, func(c topology.Cache) bool { return s.loaded.credentials(c.Name).TLS != nil }) {
		perUpstream = filesOfTLSUpstream
	}
	upstreams := len(t.Caches)*upstreamsOfCacheServer + len(admin.WholeDatabases(t))*upstreamsOfDatabase
	reserve := filesOfProcess + len(t.Caches)*filesOfCacheServer + eventLoops(s.cfg)*(filesOfLoop+upstreams*perUpstream)
	for _, sh := range t.Shards {
		// A sidecar that is alone has the whole budget, on the primary and on each standby.
		reserve += filesOfShard + sh.MaxConnections*(1+len(s.loaded.current().Shard(sh.Name).Replicas))
	}
	d := proxy.Descriptors{Limit: int(min(limit.Cur, math.MaxInt32)), Reserve: reserve, PerPrivate: perUpstream}
	if s.postgres != nil {
		own, clients := s.postgres.Descriptors()
		d.Reserve, d.Lendable = d.Reserve+own+sqlLoops(s.cfg)*len(t.Caches)*readersOfCacheServer*perUpstream, clients
		for _, sh := range t.Shards {
			// Each session may be coupled for TLS, and have a cancel request under way.
			d.Reserve += sh.MaxConnections * filesOfTLSUpstream
		}
	}
	s.proxy.SetDescriptors(d)
}
