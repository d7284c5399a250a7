package peers

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"ringside/internal/rig"
	"ringside/membership"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// Guards P6: a sidecar limits itself to its share of a joining shard from the start, whichever sidecar learns of the
// shard first.
func TestAShardThatJoinsIsSharedAtOnce(t *testing.T) {
	gossips := make([]*membership.Gossip, 2)
	for i := range gossips {
		cfg := membership.DefaultConfig()
		cfg.Name, cfg.BindAddr, cfg.BindPort = []string{"a1", "a2"}[i], "127.0.0.1", 0
		if i > 0 {
			cfg.Join = []string{gossips[0].Addr()}
		}
		g := membership.New(cfg, membership.Callbacks{}, nil, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(context.Background())
		ended := make(chan error, 1)
		go func() { ended <- g.Run(ctx) }()
		t.Cleanup(func() {
			cancel()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
		<-g.Ready()
		gossips[i] = g
	}
	fleet := origin.New(origin.Config{}, nil, nil)
	t.Cleanup(fleet.Close)
	holder := &topology.Holder{}
	m := &Peers{Gossip: gossips[0], fleet: fleet, topology: holder}
	rig.Await(t, "the sidecars see each other", func() bool { return m.Sidecars() >= 2 })
	one := &topology.Topology{Shards: []topology.Shard{{Name: "s1", MaxConnections: 64}}}
	two := &topology.Topology{Shards: append(slices.Clone(one.Shards), topology.Shard{Name: "s2", MaxConnections: 40})}
	for _, next := range []*topology.Topology{one, two} { // in the order of publication
		var shards []origin.ShardConfig
		for _, s := range next.Shards {
			shards = append(shards, origin.ShardConfig{
				Name: s.Name, DSN: "postgres://ringside@127.0.0.1:1/app", MaxConnections: s.MaxConnections,
			})
		}
		if err := fleet.Apply(shards); err != nil {
			t.Fatal(err)
		}
		m.ShareBudget(next)
		for _, p := range fleet.Pools() {
			if want := origin.Share(p.Budget, 2); p.Limit != want {
				t.Errorf("of %d shards, %s: %d of %d, want %d", len(next.Shards), p.Name, p.Limit, p.Budget, want)
			}
			fleet.SetLimit(p.Name, 1)
		}
		m.ShareBudget(nil) // the membership changes before the topology is published
		for _, p := range fleet.Pools() {
			if want := origin.Share(p.Budget, 2); p.Limit != want {
				t.Errorf("of %d shards, once gossip has changed, %s: %d of %d, want %d",
					len(next.Shards), p.Name, p.Limit, p.Budget, want)
			}
		}
		holder.Publish(next)
	}
}
