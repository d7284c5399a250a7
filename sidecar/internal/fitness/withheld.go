package fitness

import (
	"context"

	"ringside/internal/check"
	"ringside/internal/pgcatalog"
	"ringside/sidecar/topology"
)

// Withheld returns what the cluster loses by the functions that its shards withhold. use says what it asks of a shard.
// A shard that does not answer has no faults.
func (in *Inspector) Withheld(ctx context.Context, t *topology.Topology, use func(shard string) check.Use) []Fault {
	var faults []Fault
	for _, s := range in.read(ctx, t, depth{}) {
		for _, feature := range check.Lost(s.server) {
			for _, f := range check.Withheld(s.server.Withheld, feature) {
				f.Level = use(s.Name).Weigh(feature)
				faults = append(faults, Fault{s.Name, f})
			}
		}
	}
	return faults
}

// lackingForTables returns the withheld functions by which a new sharded or reference table would get triggers that
// fail, or never get its rows to the other shards. Pure.
func lackingForTables(shards []shardFacts) (faults []Fault) {
	for _, s := range shards {
		found := check.Withheld(s.server.Withheld, pgcatalog.Guards)
		if len(shards) > 1 {
			found = append(found, check.Withheld(s.server.Withheld, pgcatalog.Copies)...)
		}
		for _, f := range found {
			faults = append(faults, Fault{s.Name, f})
		}
	}
	return faults
}
