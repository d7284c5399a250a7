package fitness

import (
	"context"
	"slices"

	"ringside/internal/check"
	"ringside/internal/pgcatalog"
	"ringside/sidecar/topology"
)

func isCode(f check.Finding) bool { return f.Kind == check.Code || f.Kind == check.DrawsNumbers }

// codeFaults returns the findings about code that is not proved right on several shards. found are those of the home
// shard. It asks the shards about the sequences that such code draws from, and passes over those that do not answer.
func (in *Inspector) codeFaults(ctx context.Context, t *topology.Topology, found []check.Finding) (faults []Fault) {
	var drawn []string
	for _, f := range found {
		if f.Kind == check.DrawsNumbers && !slices.Contains(drawn, f.Object) {
			drawn = append(drawn, f.Object)
		}
	}
	var shards []shardFacts
	if len(drawn) > 0 {
		shards = in.read(ctx, t, depth{sequences: drawn})
	}
	for _, f := range found {
		if slices.Contains(drawn, f.Object) && f.Kind == check.DrawsNumbers && !apart(shards, f.Object) {
			if f.Level = check.Wrong; lenient(t) {
				f.Level = check.Conditional
			}
		}
		if isCode(f) && f.Level > check.Note {
			faults = append(faults, Fault{t.Home(), f})
		}
	}
	return faults
}

// lenient reports whether the cluster is of a released format, in which such code runs all the same.
func lenient(t *topology.Topology) bool { return t.Format() < topology.Format3 }

// apart is pgcatalog.Apart for the shards that have answered. Pure.
func apart(shards []shardFacts, sequence string) bool {
	var others []pgcatalog.Sequence
	for _, s := range shards[1:] {
		if s.err == nil {
			others = append(others, s.sequences[sequence])
		}
	}
	return shards[0].err != nil || pgcatalog.Apart(shards[0].sequences[sequence], others)
}

// refusedCode returns the code whose writes fail once the rows of t are on several shards.
func (in *Inspector) refusedCode(ctx context.Context, t *topology.Topology, home shardFacts, l check.Layout) []Fault {
	if home.err != nil {
		return nil
	}
	return slices.DeleteFunc(in.codeFaults(ctx, t, check.Findings(home.Definitions, l)), func(f Fault) bool {
		return !f.Blocks()
	})
}

// Upgrading checks that no write fails under next, which has raised the cluster's format. The error may be a
// *topology.Refusal.
func (in *Inspector) Upgrading(ctx context.Context, next *topology.Topology) error {
	if len(next.Shards) < 2 || next.HomeOwnsAll() {
		return nil
	}
	home := in.read(ctx, next, depth{tables: true})[0]
	if home.err != nil {
		return home.err
	}
	return refusal(in.refusedCode(ctx, next, home, in.layout(next)))
}
