package bootstrap

import (
	"context"
	"slices"
	"time"

	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// AwaitCluster delays the first clients briefly, until their requests can succeed. first is the result of Start.
func (s *Starter) AwaitCluster(ctx context.Context, first *topology.Topology) {
	if first.Undecided() && peers.HasSeeds(s.Config) { // a peer is about to send the ring
		s.Feed.AwaitOther(ctx, first, feed.ForeignRingAfter)
	}
	s.awaitShards(ctx)
}

// awaitShards waits briefly for the shards to confirm their views, and for the first probes, so that the first reads
// can be hits.
func (s *Starter) awaitShards(ctx context.Context) {
	deadline := time.Now().Add(2 * time.Second)
	for _, sh := range s.Topology.Current().Shards {
		for {
			changed := s.Feed.Changed()
			if v, _ := s.Fleet.Confirmation(sh.Name).View(); v.Epoch != 0 || ctx.Err() != nil || time.Now().After(deadline) {
				break
			}
			feed.Await(ctx, changed, reconcile.PhaseTimeout(s.Config.ViewTTL))
		}
	}
	t := s.Topology.Current()
	withheld := func(sh topology.Shard) bool { return s.Fleet.WithholdsAll(sh.Name) }
	ready := func() bool { return s.Health.Probed(t) && !slices.ContainsFunc(t.Shards, withheld) }
	for len(t.Shards) > 0 && !ready() && ctx.Err() == nil && time.Now().Before(deadline) {
		time.Sleep(20 * time.Millisecond)
	}
}
