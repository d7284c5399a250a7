package fitness

import (
	"context"
	"maps"
	"slices"

	"ringside/internal/check"
	"ringside/sidecar/topology"
)

// Status returns what the shards of t lack. A fault is Wrong only if statements are affected now. It passes over a
// shard that does not answer, and asks none while there is only one, or no table is sharded or copied.
func (in *Inspector) Status(ctx context.Context, t *topology.Topology) []Fault {
	l := in.layout(t)
	intent := in.intent(t, l)
	if intent.Shards < 2 || !intent.Sharded && !intent.Reference {
		return nil
	}
	shards := in.read(ctx, t, depth{tables: true, roles: true})
	faults := requirements(shards, intent)
	for _, f := range in.roleFaults(shards) {
		if inUse := intent.Reference || ownsAny(t, f.Shard); !inUse {
			f.Level = min(f.Level, check.Immovable)
		}
		faults = append(faults, f)
	}
	for _, s := range shards {
		if s.err != nil {
			continue
		}
		probed := severalOwnRows(t) && ownsAny(t, s.Name)
		found := slices.DeleteFunc(check.Findings(s.Definitions, l), func(f check.Finding) bool {
			return f.Kind == check.Unprobed && !probed
		})
		for _, f := range in.codeFaults(ctx, t, found) {
			if !intent.Spread {
				f.Level = min(f.Level, check.Immovable)
			}
			faults = append(faults, f)
		}
		faults = append(faults, in.tableFaults(shards[0], s, l, found, intent, ownsAny(t, s.Name))...)
	}
	return faults
}

func ownsAny(t *topology.Topology, name string) bool {
	return slices.Contains(t.ShardTable(), uint16(t.ShardIndex(name))) ||
		slices.ContainsFunc(t.Overrides, func(o topology.Override) bool { return o.Shard == name })
}

// tableFaults weighs the findings of one shard. owns says that it has rows of sharded tables. Pure.
func (in *Inspector) tableFaults(
	home, s shardFacts, l check.Layout, found []check.Finding, intent check.Intent, owns bool,
) (faults []Fault) {
	planned, reference := map[string]bool{}, map[string]bool{}
	for _, sharded := range l.Sharded {
		if t := s.Find(sharded.Table); t != nil {
			planned[t.Plain()] = sharded.Planned
		}
		planned[sharded.Table] = sharded.Planned
	}
	for _, r := range l.Reference {
		planned[r.Table], reference[r.Table] = r.Planned, true
	}
	// A keyspace is served without a guard, which only moves need. A sidecar gives reference tables their triggers by
	// itself, and says if it cannot.
	mayLackGuard := maps.Clone(reference)
	for _, ks := range in.Keyspaces.Keyspaces() {
		if t := s.Find(ks.Table); t != nil {
			mayLackGuard[t.Plain()] = true
		}
	}
	found = slices.DeleteFunc(found, func(f check.Finding) bool {
		return isCode(f) || planned[f.Table] || planned[f.Other] || f.Kind == check.Unguarded && mayLackGuard[f.Table]
	})
	if home.err == nil && s.Name != home.Name {
		found = append(found, differences(home, s, l)...)
	}
	for _, f := range on(s.Name, found, check.Finding.Blocks) {
		if inUse := reference[f.Table] || intent.Spread && owns; !inUse {
			f.Level = check.Immovable
		}
		faults = append(faults, f)
	}
	return faults
}
