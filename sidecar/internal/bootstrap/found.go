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
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// This file makes the first topology of a cluster from the configuration and from what its servers show.

// surveyWithin bounds each look at the servers of the configuration, beside the time to connect.
const surveyTimeout = 20 * time.Second

// NewTopology makes a first topology from the configuration, for a sidecar whose present one is undecided.
func (s *Starter) NewTopology(ctx context.Context) (*topology.Topology, error) {
	return s.bootstrap(ctx, nil)
}

// bootstrap makes the first topology from the configuration. Cache servers that answer now, and are not another
// cluster's, are used from the start with what they hold.
func (s *Starter) bootstrap(ctx context.Context, kept *topology.Topology) (*topology.Topology, error) {
	caches := make([]topology.Cache, len(s.Config.Caches))
	for i, c := range s.Config.Caches {
		caches[i] = topology.Cache{Name: c.Name, Addr: c.Addr, Weight: uint32(c.Weight), State: topology.Active}
	}
	sights := s.survey(ctx, caches)
	if err := s.noTwins(caches, sights); err != nil {
		return nil, err
	}
	l := clusterOfMarkers(sights, feed.Scope(s.Config))
	if s.Feed.Catalog() == nil && peers.HasSeeds(s.Config) && l.Format > topology.Format1 && l.ID == "" && len(sights) > 0 {
		// A sidecar that has just started, or has just seen a server restart, shows at its next probe.
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(2 * reconcile.ProbeInterval):
		}
		sights = s.survey(ctx, caches)
		l = clusterOfMarkers(sights, feed.Scope(s.Config))
	}
	if s.Feed.Catalog() != nil {
		var err error
		if l, err = s.clusterOfShards(ctx, sights, kept); err != nil {
			return nil, err
		}
	}
	lost := s.otherRing(l, caches, sights)
	if lost.Epoch > 0 && !s.maySucceed(l, sights) {
		return s.undecided(ctx, caches)
	}
	order := make([]*topology.Cache, len(caches)) // by name: all sidecars reserve the same server first
	for i := range caches {
		order[i] = &caches[i]
	}
	slices.SortFunc(order, func(a, b *topology.Cache) int { return cmp.Compare(a.Name, b.Name) })
	for _, c := range order {
		if sight, ok := sights[c.Name]; ok {
			sights[c.Name] = s.takeFirst(ctx, &l, c, sight, topology.RingDigest(caches))
		}
		if lost.Epoch == 0 && s.otherRing(l, caches, sights).Epoch > 0 { // a sidecar with another file was quicker
			return s.undecided(ctx, caches)
		}
	}
	t, err := s.firstOf(ctx, l, caches, sights)
	if err != nil || lost.Epoch == 0 {
		return t, err
	}
	s.Log.Warn(reconcile.RingLost)
	return topology.Succeed(t, lost)
}

// otherRing returns the marker which shows that the cluster has placed plain keys by another ring than that of the
// configuration; else the zero Marker. With a catalog the configuration never competes with the cluster's ring.
func (s *Starter) otherRing(l cluster, caches []topology.Cache, sights map[string]handover.Sight) topology.Marker {
	var markers []topology.Marker
	for _, name := range slices.Sorted(maps.Keys(sights)) {
		markers = append(markers, sights[name].Marker)
	}
	if m := topology.Latest(markers, l.ID); s.Feed.Catalog() == nil && m.OtherRing(caches) {
		return m
	}
	return topology.Marker{}
}

// maySucceed reports whether the cluster's own ring counts as lost: no sidecar uses it, and gossip has had its time.
func (s *Starter) maySucceed(l cluster, sights map[string]handover.Sight) bool {
	for _, sight := range sights {
		if slices.ContainsFunc(sight.Onlookers, func(o cache.Onlooker) bool { return o.Cluster == l.ID }) {
			return false
		}
	}
	return s.Topology.Current() != nil && time.Since(s.Feed.Started()) >= s.Timing.LostAfter
}

// undecided makes the topology of a sidecar that has to be told its cluster's ring. It names no process.
func (s *Starter) undecided(ctx context.Context, caches []topology.Cache) (*topology.Topology, error) {
	for i, c := range caches {
		caches[i] = topology.Cache{Name: c.Name, Addr: c.Addr, Weight: c.Weight, State: c.State}
	}
	return s.firstOf(ctx, cluster{Identity: topology.Identity{Format: topology.NewestFormat}}, caches, nil)
}

// survey returns what the servers show that answer.
func (s *Starter) survey(ctx context.Context, caches []topology.Cache) map[string]handover.Sight {
	var mu sync.Mutex // guards sights
	sights := map[string]handover.Sight{}
	var wg sync.WaitGroup
	for _, c := range caches {
		wg.Go(func() {
			sight, err := s.Handover.Survey(ctx, s.ServerConfig(c), max(feed.Timeout, 4*s.Config.Limits.ConnectTimeout), surveyTimeout)
			if err != nil {
				s.Log.Warn("a cache server does not answer; it will be used when it does", "server", c.Name, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			sights[c.Name] = sight
		})
	}
	wg.Wait()
	return sights
}

// takeFirst names the process of a server if the cluster may use it. What it leaves out, the life cycle looks at again,
// and says why. Without a catalog it marks the server at once, by which l gets its id. It returns the sight with the
// marker that the server has then.
func (s *Starter) takeFirst(ctx context.Context, l *cluster, c *topology.Cache, sight handover.Sight, ring string) handover.Sight {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	unmarked := sight.Marker.Epoch == 0
	switch {
	case sight.Unfit != "", sight.Replica, sight.Marker.Server != "" && sight.Marker.Server != c.Name:
		return sight
	case handover.Foreign(l.Identity, c.Name, sight.Marker, sight.Onlookers) != nil:
		return sight
	case l.running && unmarked && sight.Keys > 0 && l.Format > topology.Format1:
		return sight // it may be a stranger's server, at an address that the cluster has had
	}
	var err error
	if s.Feed.Catalog() == nil && unmarked && l.Format > topology.Format1 {
		own := topology.Marker{Epoch: 1, Cluster: cmp.Or(l.ID, topology.NewID()), Server: c.Name, Scope: feed.Scope(s.Config), Ring: ring, Found: sight.Keys > 0}
		if sight.Marker, err = s.Handover.Reserve(ctx, s.ServerConfig(*c), own); err == nil && l.ID == "" && sight.Marker.Scope == own.Scope {
			l.ID = sight.Marker.Cluster
		}
		if err == nil && !sight.Marker.Of(l.Identity) {
			return sight
		}
	} else if len(s.Config.Shards) > 0 {
		err = s.Handover.ForgetCopies(ctx, s.ServerConfig(*c))
	}
	if err != nil {
		s.Log.Warn("a cache server cannot be taken in yet", "server", c.Name, "error", err)
		return sight
	}
	if c.RunID, c.Gen = sight.RunID, 1; l.Format == topology.Format1 {
		return sight
	}
	if c.Kept = handover.KeepReasonOf(sight.Facts); sight.Marker.Found || s.Feed.Catalog() != nil && sight.Keys > 0 {
		c.Kept = topology.CameWithKeys
	}
	if len(s.Config.Shards) > 0 {
		c.ReplID = sight.ReplID
	}
	return sight
}

// firstOf makes the topology, and looks for keys that lie on a server that does not own them.
func (s *Starter) firstOf(ctx context.Context, l cluster, caches []topology.Cache, sights map[string]handover.Sight) (*topology.Topology, error) {
	shards := make([]topology.Shard, len(s.Config.Shards))
	for i, sh := range s.Config.Shards {
		shards[i] = topology.Shard{Name: sh.Name, DSN: sh.DSN.Bare(), Weight: uint32(sh.Weight), MaxConnections: sh.MaxConnections}
	}
	if l.Format == topology.Format1 {
		return topology.Bootstrap(caches, shards)
	}
	for i := range caches {
		caches[i].PlainKeys = topology.Mode(s.Config.PlainKeysOf(caches[i].Name))
	}
	t, err := topology.Found(l.ID, caches, shards, false)
	if err != nil || len(caches) < 2 {
		return t, err
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	errs := make([]error, len(caches))
	var wg sync.WaitGroup
	for i := range caches {
		// After a change of the ring the configuration does not tell who owns a key.
		if c := &caches[i]; c.Kept == topology.CameWithKeys && sights[c.Name].Marker.Epoch <= 1 {
			wg.Go(func() { c.Strays, errs[i] = s.Handover.Misplaced(ctx, s.ServerConfig(*c), t) })
		}
	}
	wg.Wait()
	if err = errors.Join(errs...); err != nil {
		s.Log.Warn("it is not known whether keys lie on servers that do not own them", "error", err)
	}
	unadopted := err != nil || slices.ContainsFunc(caches, func(c topology.Cache) bool { return c.Strays.Count > 0 })
	return topology.Found(l.ID, caches, shards, unadopted)
}

// noTwins wants each name to lead to a server of its own, as far as they answer: whatever is carried from one name to
// the other would be taken from both. caches are in the order of the configuration.
func (s *Starter) noTwins(caches []topology.Cache, sights map[string]handover.Sight) error {
	first := map[string]int{} // by run_id
	for i, c := range caches {
		runID := sights[c.Name].RunID
		if runID == "" {
			continue
		}
		if j, taken := first[runID]; taken {
			return s.Config.At(fmt.Sprintf("caches[%d].addr", i), fmt.Errorf("caches[%d].addr %s leads to the same server as caches[%d].addr %s: a cache server has one name", i, c.Addr, j, caches[j].Addr))
		}
		first[runID] = i
	}
	return nil
}
