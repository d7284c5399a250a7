package fitness

import (
	"context"
	"slices"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/internal/pgpool"
	"ringside/sidecar/topology"
)

// unlikeDefaults returns what keeps the sessions of the chosen shards from computing as those of the home shard do. It
// passes over a shard that does not answer. bare says that the shards are yet to get the home shard's schema.
func (in *Inspector) unlikeDefaults(
	ctx context.Context, t *topology.Topology, chosen func(topology.Shard) bool, bare bool,
) []Fault {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	home := t.Shards[t.ShardIndex(t.Home())]
	shards := each.Filter(t.Shards, func(sh topology.Shard) bool { return sh.Name != home.Name && chosen(sh) })
	faults := make([][]Fault, len(shards))
	each.Parallel(shards, func(i int, sh topology.Shard) {
		found, _ := pgpool.CompareDefaults(ctx, in.DSN(home), in.DSN(sh), in.SQLUsers(), connectTimeout, bare)
		for _, d := range found {
			faults[i] = append(faults[i], Fault{sh.Name, check.Finding{
				Kind: check.DefaultsDiffer, Level: check.Wrong, Message: d.What, Cure: d.Fix,
			}})
		}
	})
	return slices.Concat(faults...)
}

// named chooses one shard.
func named(name string) func(topology.Shard) bool {
	return func(sh topology.Shard) bool { return sh.Name == name }
}

// weighted chooses the shards that are meant to have rows. One that is being drained must not keep its rows from
// leaving.
func weighted(sh topology.Shard) bool { return sh.Weight > 0 }
