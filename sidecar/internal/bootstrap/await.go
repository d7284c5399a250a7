package bootstrap

import (
	"context"
	"slices"
	"time"

	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/topology"
)

// probationPatience is how long the shards may delay the first clients of a sidecar that has already waited for its
// catalog in vain.
const probationPatience = time.Second

// Patience returns the context for the steps between Start and the first clients. The reconcilers repeat what it cuts
// short.
func (s *Starter) Patience(ctx context.Context) (context.Context, context.CancelFunc) {
	if s.Probation.Active() {
		return context.WithTimeout(ctx, probationPatience)
	}
	return context.WithCancel(ctx)
}

// AwaitCluster delays the first clients briefly, until their requests can succeed. first is the result of Start.
func (s *Starter) AwaitCluster(ctx context.Context, first *topology.Topology) {
	if first.Undecided() && peers.HasSeeds(s.Config) { // a peer is about to send the ring
		s.Feed.AwaitOther(ctx, first, feed.ForeignRingAfter)
	}
	s.awaitShards(ctx)
}

// awaitShards waits briefly for the shards to confirm their views, and for the first probes, so that the first reads
// can be hits. It does not wait for a shard that is down.
func (s *Starter) awaitShards(ctx context.Context) {
	deadline := time.Now().Add(2 * time.Second)
	t := s.Topology.Current()
	pending := func(sh topology.Shard) bool {
		confirmation := s.Fleet.Confirmation(sh.Name)
		v, _ := confirmation.View()
		return s.Fleet.Down(sh.Name) == nil && (v.Epoch == 0 || s.Fleet.WithholdsAll(sh.Name) || s.Unread(confirmation))
	}
	ready := func() bool { return s.Health.Probed(t) && !slices.ContainsFunc(t.Shards, pending) }
	for len(t.Shards) > 0 && !ready() && ctx.Err() == nil && time.Now().Before(deadline) {
		time.Sleep(20 * time.Millisecond)
	}
}
