package fitness

import (
	"context"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// Attaching returns a *topology.Refusal if a table that is to get its guard has a unique index which cannot be probed,
// while several shards own rows. It passes over a shard that does not answer.
func (in *Inspector) Attaching(ctx context.Context, t *topology.Topology, table, column string) error {
	if !severalOwnRows(t) {
		return nil
	}
	l := in.layout(t)
	l.Sharded, l.Reference = []check.Sharded{{Table: table, Column: column, Planned: true}}, nil
	return refusal(unprobed(in.read(ctx, t, depth{tables: true}), l))
}

// unprobed returns the unique indexes that cannot be probed on the shards that have answered. Pure.
func unprobed(shards []shardFacts, l check.Layout) (faults []Fault) {
	for _, s := range shards {
		if s.err == nil {
			found := check.Findings(s.Definitions, l)
			faults = append(faults, on(s.Name, found, func(f check.Finding) bool { return f.Kind == check.Unprobed })...)
		}
	}
	return faults
}

// severalOwnRows reports whether writes need probes. Pure.
func severalOwnRows(t *topology.Topology) bool {
	return len(each.Filter(t.Shards, func(sh topology.Shard) bool { return ownsAny(t, sh.Name) })) > 1
}
