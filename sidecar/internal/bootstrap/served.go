package bootstrap

import (
	"context"
	"slices"

	"ringside/internal/each"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// This file tells a migration from a mistake in the configuration. A keyspace that does not fit its table stops a start
// or a reload only if the cluster has never served it. The shards remember that, since a new pod has no state.

// served returns the strongest evidence that any shard has of ks.
func (s *Starter) served(ctx context.Context, t *topology.Topology, ks *keyspace.Keyspace) origin.Served {
	ctx, cancel := context.WithTimeout(ctx, setUpTimeout)
	defer cancel()
	answers := make([]origin.Served, len(t.Shards))
	each.Parallel(t.Shards, func(i int, sh topology.Shard) {
		if answers[i] = s.Fleet.Served(ctx, sh.Name, ks); answers[i] == origin.WasServed {
			cancel()
		}
	})
	return slices.Max(answers)
}

// mayHaveServed decides a doubt in favour of starting, unless the topology would have a record of the table by now.
func (s *Starter) mayHaveServed(ctx context.Context, t *topology.Topology, ks *keyspace.Keyspace) bool {
	served := s.served(ctx, t, ks)
	return served == origin.WasServed ||
		served == origin.MaybeServed && (t.RecordsTables() != nil || t.Table(ks.Table) != nil)
}

// recordServed records keyspaces on every shard that answers.
func (s *Starter) recordServed(ctx context.Context, t *topology.Topology, keyspaces []*keyspace.Keyspace) {
	ctx, cancel := context.WithTimeout(ctx, setUpTimeout)
	defer cancel()
	each.Parallel(t.Shards, func(_ int, sh topology.Shard) {
		if s.Fleet.Down(sh.Name) != nil || !s.Fleet.Installed(sh.Name) {
			return
		}
		if err := s.Fleet.RecordServed(ctx, sh.Name, keyspaces); err != nil {
			s.Log.Warn("the keyspaces cannot be recorded", "shard", sh.Name, "error", err)
		}
	})
}

// RefreshProblems lists the problems of keyspaces that a reload has just added, before any client uses them.
func (s *Starter) RefreshProblems(ctx context.Context, added []*keyspace.Keyspace) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	t := s.Topology.Current()
	for _, ks := range added {
		for _, sh := range t.Shards {
			if serves(t, sh.Name, ks) {
				_ = s.Fleet.CheckTable(ctx, sh.Name, ks) // the fleet logs and keeps what it finds
			}
		}
	}
}
