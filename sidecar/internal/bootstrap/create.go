package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/durability"
	"ringside/internal/each"
	"ringside/internal/wait"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// This file creates the first topology of a cluster, from the configuration and from the state of its servers.

// surveyTimeout bounds each inspection of the configured cache servers, apart from the time to connect.
const surveyTimeout = 20 * time.Second

// NewTopology finds or makes a first topology, for a sidecar whose present one is undecided.
func (s *Starter) NewTopology(ctx context.Context) (*topology.Topology, error) {
	t, err := s.create(ctx, nil)
	if err == nil {
		s.reportMarker(t)
	}
	return t, err
}

// create makes a first topology from the configuration, unless the cache servers have a copy of the cluster's. Those
// that answer now, and do not belong to another cluster, are used from the start with the keys that they hold. saved is
// the topology from the last run, or nil.
func (s *Starter) create(ctx context.Context, saved *topology.Topology) (*topology.Topology, error) {
	caches := s.locateAll(ctx)
	if s.Copies != nil {
		if copied := s.takeCopy(s.Copies.Find(ctx, caches, s.firstReplyTimeout())); copied != nil {
			return copied, nil
		}
	}
	surveys := s.surveyAll(ctx, caches)
	if err := s.checkDistinct(caches, surveys); err != nil {
		return nil, err
	}
	cl := clusterOfMarkers(surveys, feed.Scope(s.Config))
	if s.Feed.Catalog() == nil && cl.Format > topology.Format1 && cl.ID == "" && len(surveys) > 0 {
		if peers.HasSeeds(s.Config) {
			// A peer that has just started, or has just seen a server restart, becomes visible with its next probe.
			if err := wait.Sleep(ctx, 2*reconcile.ProbeInterval); err != nil {
				return nil, err
			}
		}
		release := s.Handover.LeaseFounding(ctx, s.unmarked(cl, caches, surveys))
		defer release()
		surveys = s.surveyAll(ctx, caches)
		if err := s.checkDistinct(caches, surveys); err != nil { // more servers may have answered
			return nil, err
		}
		cl = clusterOfMarkers(surveys, feed.Scope(s.Config))
	}
	if s.Feed.Catalog() != nil {
		var err error
		if cl, err = s.clusterOfShards(ctx, surveys, saved); err != nil {
			return nil, err
		}
	}
	cl.watched = anyWatched(surveys)
	keys := s.surveyDatabases(ctx, cl, caches, surveys)
	// This comes before the markers get the digest, which covers the databases.
	listed := followKeys(s.listedDatabases(cl, caches, surveys), keys, caches)
	configured, err := topology.FoundAs(topology.Identity{Format: max(cl.Format, topology.Format2)}, caches, nil, listed, false)
	if err != nil {
		return nil, err
	}
	lost := s.otherRing(cl, configured, surveys)
	s.noteMarker(lost)
	if lost.Epoch > 0 && !s.ringIsLost(cl, surveys) {
		return s.undecided(ctx, caches)
	}
	order := make([]*topology.Cache, len(caches)) // by name, so that all sidecars reserve the same server first
	for i := range caches {
		order[i] = &caches[i]
	}
	slices.SortFunc(order, func(a, b *topology.Cache) int { return cmp.Compare(a.Name, b.Name) })
	for _, c := range order {
		if survey, ok := surveys[c.Name]; ok {
			surveys[c.Name] = s.admit(ctx, &cl, c, survey, configured.RingDigest())
		}
		if won := s.otherRing(cl, configured, surveys); lost.Epoch == 0 && won.Epoch > 0 { // by another configuration
			s.noteMarker(won)
			return s.undecided(ctx, caches)
		}
	}
	whole, err := s.wholeDatabases(cl, caches, listed, keys, lost.Epoch > 0)
	if err != nil {
		return nil, err
	}
	t, err := s.build(ctx, cl, caches, whole, surveys)
	if err != nil || lost.Epoch == 0 {
		return t, err
	}
	s.Log.Warn(reconcile.RingLost)
	return topology.Succeed(t, lost)
}

// locateAll returns the servers of the configuration, in its order, each as locate finds it.
func (s *Starter) locateAll(ctx context.Context) []topology.Cache {
	caches := make([]topology.Cache, len(s.Config.Caches))
	each.Parallel(s.Config.Caches, func(i int, listed config.Cache) {
		var err error
		if caches[i], err = s.locate(ctx, listed); err != nil {
			s.Log.Warn("a cache server has no address yet; it will be used when it has", "server", listed.Name, "error", err)
		}
	})
	return caches
}

// locate returns a server of the configuration with its address, or the one that its Sentinels name. With an error it
// has topology.UnknownAddr.
func (s *Starter) locate(ctx context.Context, listed config.Cache) (topology.Cache, error) {
	c := topology.Cache{Name: listed.Name, Weight: uint32(listed.Weight), State: topology.Active}
	found, err := deployment.Locate(ctx, s.Config, listed, s.ServerConfig(c).TLS)
	if c.Addr = found.Addr; err != nil {
		c.Addr = topology.UnknownAddr(c.Name)
	}
	if listed.Sentinel != nil {
		c.Sentinel = topology.SentinelRecord{Master: listed.Sentinel.Master, Epoch: found.Epoch}
	}
	return c, err
}

// unmarked lists the servers that a new cluster may mark, by name.
func (s *Starter) unmarked(cl cluster, caches []topology.Cache, surveys map[string]handover.Sight) []cache.ServerConfig {
	var servers []cache.ServerConfig
	for _, c := range caches {
		if survey, ok := surveys[c.Name]; ok && survey.Marker.Epoch == 0 && cl.mayUse(c.Name, survey) {
			servers = append(servers, s.ServerConfig(c))
		}
	}
	slices.SortFunc(servers, func(a, b cache.ServerConfig) int { return cmp.Compare(a.Name, b.Name) })
	return servers
}

// otherRing returns a marker which shows that the cluster has placed plain keys by a ring other than the configured
// one, or else the zero Marker. With a catalog, the configuration never competes with the cluster's ring.
func (s *Starter) otherRing(
	cl cluster, configured *topology.Topology, surveys map[string]handover.Sight,
) topology.Marker {
	markers := each.Map(slices.Sorted(maps.Keys(surveys)), func(name string) topology.Marker {
		return surveys[name].Marker
	})
	if m := topology.Latest(markers, cl.ID); s.Feed.Catalog() == nil && configured.OtherRing(m) {
		return m
	}
	return topology.Marker{}
}

// ringIsLost reports whether the cluster's ring counts as lost: no sidecar uses it, and gossip has had time to bring
// it.
func (s *Starter) ringIsLost(cl cluster, surveys map[string]handover.Sight) bool {
	for _, survey := range surveys {
		if slices.ContainsFunc(survey.Onlookers, func(o cache.Onlooker) bool { return o.Cluster == cl.ID }) {
			return false
		}
	}
	return s.Topology.Current() != nil && time.Since(s.Feed.Started()) >= s.Timing.LostAfter
}

// undecided returns the placeholder topology of a sidecar that must learn the ring from a peer. It names no process.
func (s *Starter) undecided(ctx context.Context, caches []topology.Cache) (*topology.Topology, error) {
	for i, c := range caches {
		caches[i] = topology.Cache{Name: c.Name, Addr: c.Addr, Weight: c.Weight, State: c.State}
	}
	cl := cluster{Identity: topology.Identity{Format: topology.Format2}}
	return s.build(ctx, cl, caches, deployment.ListedDatabases(s.Config), nil)
}

// firstReplyTimeout is how long a sidecar without a topology waits for a cache server.
func (s *Starter) firstReplyTimeout() time.Duration {
	return max(feed.Timeout, 4*s.Config.Limits.ConnectTimeout)
}

// surveyAll inspects the servers concurrently, and returns the results of those that answer, by name.
func (s *Starter) surveyAll(ctx context.Context, caches []topology.Cache) map[string]handover.Sight {
	var mu sync.Mutex // guards surveys
	surveys := map[string]handover.Sight{}
	each.Parallel(caches, func(_ int, c topology.Cache) {
		if c.Addr == topology.UnknownAddr(c.Name) {
			return
		}
		survey, err := s.Handover.Survey(ctx, s.ServerConfig(c), s.firstReplyTimeout(), surveyTimeout)
		if err != nil {
			s.Log.Warn("a cache server does not answer; it will be used when it does", "server", c.Name, "error", err)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		surveys[c.Name] = survey
	})
	return surveys
}

// mayUse reports whether the cluster may use a server as it was seen.
func (cl cluster) mayUse(name string, seen handover.Sight) bool {
	evictedMarker := seen.Evicts != "" && !cl.watched
	switch {
	case seen.Unfit != "", seen.Replica, seen.Marker.Server != "" && seen.Marker.Server != name:
		return false
	case cl.running && seen.Marker.Epoch == 0 && seen.Keys > 0 && cl.Format > topology.Format1 && !evictedMarker:
		return false // it may be an unrelated server, at an address that the cluster once used
	}
	return handover.Foreign(cl.Identity, name, seen.Marker, seen.Onlookers) == nil
}

// admit records a server's process in c if the cluster may use it. A server that it skips is examined again by
// reconcile.CacheReconciler, which reports the reason. Without a catalog it marks the server at once, which gives cl
// its id. It returns survey with the marker that the server has afterwards.
func (s *Starter) admit(
	ctx context.Context, cl *cluster, c *topology.Cache, survey handover.Sight, ring string,
) handover.Sight {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	unmarked := survey.Marker.Epoch == 0
	if !cl.mayUse(c.Name, survey) {
		return survey
	}
	var err error
	if s.Feed.Catalog() == nil && unmarked && cl.Format > topology.Format1 {
		own := topology.Marker{
			Epoch: 1, Cluster: cmp.Or(cl.ID, topology.NewID()), Server: c.Name,
			Scope: feed.Scope(s.Config), Ring: ring, Found: survey.Keys > 0,
		}.Raised(cl.Format)
		survey.Marker, err = s.Handover.Reserve(ctx, s.ServerConfig(*c), own)
		if err == nil && cl.ID == "" && survey.Marker.Scope == own.Scope {
			cl.Identity = survey.Marker.Identity()
		}
		if err == nil && !survey.Marker.Of(cl.Identity) {
			return survey
		}
	} else if len(s.Config.Shards) > 0 {
		err = s.Handover.ForgetCopies(ctx, s.ServerConfig(*c))
	}
	if err != nil {
		s.Log.Warn("a cache server cannot join yet", "server", c.Name, "error", err)
		return survey
	}
	if c.RunID, c.Gen = survey.RunID, 1; cl.Format == topology.Format1 {
		return survey
	}
	c.Kept = s.keepReason(ctx, *c, survey)
	if len(s.Config.Shards) > 0 {
		c.ReplID = survey.ReplID
	}
	return survey
}

// keepReason says why mode auto keeps the plain keys of a server of the first topology; empty: it does not.
func (s *Starter) keepReason(ctx context.Context, c topology.Cache, survey handover.Sight) topology.KeepReason {
	if survey.Marker.Found || (s.Feed.Catalog() != nil && survey.Keys > 0) {
		return topology.CameWithKeys
	}
	if reason := handover.KeepReasonOf(survey.Facts); reason != "" {
		return reason
	}
	client := s.Servers.Open(s.ServerConfig(c), surveyTimeout)
	defer client.Close()
	snapshots, _ := durability.SnapshotsOf(ctx, client) // a server that fails now has not said, and is kept
	return topology.KeepReason(snapshots)
}

// build assembles the topology, and searches for keys that are on a server that does not own them.
func (s *Starter) build(
	ctx context.Context, cl cluster, caches []topology.Cache, whole []topology.Database,
	surveys map[string]handover.Sight,
) (*topology.Topology, error) {
	shards := make([]topology.Shard, len(s.Config.Shards))
	for i, sh := range s.Config.Shards {
		shards[i] = topology.Shard{
			Name: sh.Name, DSN: sh.DSN.Bare(), Weight: uint32(sh.Weight), MaxConnections: sh.MaxConnections,
		}
		if cl.Format > topology.Format1 && sh.DirectDSN != "" {
			shards[i].DirectDSN = sh.DirectDSN.Bare()
		}
	}
	if cl.Format == topology.Format1 {
		return topology.Bootstrap(caches, shards)
	}
	for i := range caches {
		caches[i].PlainKeys = topology.Mode(s.Config.PlainKeysOf(caches[i].Name))
	}
	if cl.ID == "" {
		cl.Format = topology.Format2 // of a placeholder, which peers of that format must be able to read
	}
	t, err := topology.FoundAs(cl.Identity, caches, shards, whole, false)
	if err != nil || len(caches) < 2 {
		return t, err
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	errs := make([]error, len(caches))
	var wg sync.WaitGroup
	for i := range caches {
		// Once the ring has changed, the configuration no longer says which server owns a key.
		if c := &caches[i]; c.Kept == topology.CameWithKeys && surveys[c.Name].Marker.Epoch <= 1 {
			wg.Go(func() { c.Strays, errs[i] = s.Handover.Misplaced(ctx, s.ServerConfig(*c), t) })
		}
	}
	wg.Wait()
	if err = errors.Join(errs...); err != nil {
		s.Log.Warn("cannot check whether keys are on the wrong cache servers", "error", err)
	}
	unadopted := err != nil || slices.ContainsFunc(caches, func(c topology.Cache) bool { return c.Strays.Count > 0 })
	return topology.FoundAs(cl.Identity, caches, shards, whole, unadopted)
}

// checkDistinct fails if two names lead to the same process, among the servers that answered: a key migrated from one
// name to the other would be deleted from both. caches is in the order of the configuration.
func (s *Starter) checkDistinct(caches []topology.Cache, surveys map[string]handover.Sight) error {
	first := map[string]int{} // by run_id
	for i, c := range caches {
		runID := surveys[c.Name].RunID
		if runID == "" {
			continue
		}
		if j, duplicate := first[runID]; duplicate {
			return s.Config.At(fmt.Sprintf("caches[%d].addr", i), fmt.Errorf(
				"caches[%d].addr %s leads to the same server as caches[%d].addr %s: a cache server has one name",
				i, c.Addr, j, caches[j].Addr))
		}
		first[runID] = i
	}
	return nil
}
