package fitness

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/check"
	"ringside/internal/pgcatalog/fetch"
	"ringside/sidecar/topology"
)

// refusal returns a *topology.Refusal, or nil if there are no faults.
func refusal(faults []Fault) error {
	if len(faults) == 0 {
		return nil
	}
	return &topology.Refusal{Reason: strings.Join(texts(faults), "; ")}
}

// Reading is what all shards of a topology have said for a change of tables.
type Reading struct {
	inspector *Inspector
	topology  *topology.Topology
	shards    []shardFacts
	unlike    []Fault // of unlikeDefaults
}

// ReadForTables reads each shard once for a change of tables, and samples a column of those unless it is empty.
func (in *Inspector) ReadForTables(
	ctx context.Context, t *topology.Topology, tables []string, column string,
) (*Reading, error) {
	d := depth{tables: true, roles: true, direct: true}
	for _, name := range tables {
		d.named = append(d.named, fetch.TableQuery{Table: name, Sample: column})
	}
	shards := in.read(ctx, t, d)
	for _, s := range shards {
		if s.err != nil {
			return nil, s.err
		}
		if s.server.Schema == nil || !s.server.Schema.AsShard {
			return nil, fmt.Errorf("shard %s: it has not been set up for ringside yet: try again in a moment", s.Name)
		}
	}
	return &Reading{in, t, shards, in.unlikeDefaults(ctx, t, weighted, false)}, nil
}

// Tables returns what a shard has said of the tables, in their order.
func (r *Reading) Tables(shard string) []fetch.TableFacts {
	return r.shards[slices.IndexFunc(r.shards, func(s shardFacts) bool { return s.Name == shard })].named
}

// Sharding checks that tables, named as their records will be, can be sharded by a column. obstacles has for each of
// them what would keep its rows from moving afterwards. The error may be a *topology.Refusal.
func (r *Reading) Sharding(
	ctx context.Context, tables []string, column string,
) (obstacles map[string][]string, err error) {
	in, t, shards := r.inspector, r.topology, r.shards
	l := without(in.layout(t), shards[0], tables)
	for _, name := range tables {
		l.Sharded = append(l.Sharded, check.Sharded{Table: name, Column: column, Planned: true})
	}
	var refused []Fault
	// A repair is not refused for the servers: it makes nothing fail, and the way back to one shard may need it.
	if slices.ContainsFunc(tables, func(name string) bool { return !hasKind(t, name, topology.ShardedTable) }) {
		refused = slices.Concat(requirements(shards, in.intent(t, l)), lackingForTables(shards),
			in.unequalRights(shards), r.unlike)
	}
	later := map[string][]Fault{}
	for _, s := range shards {
		found := check.Findings(s.Definitions, l)
		if s.Name != shards[0].Name {
			found = append(found, differences(shards[0], s, l)...)
		}
		faults := on(s.Name, found, func(f check.Finding) bool { return f.Blocks() && !isCode(f) })
		for _, f := range append(faults, in.codeFaults(ctx, t, found)...) {
			switch {
			case !f.Blocks():
			case !slices.Contains(tables, f.Table) && slices.Contains(tables, f.Other):
				later[f.Other] = append(later[f.Other], f)
			case !slices.Contains(tables, f.Table):
			case f.BlocksSharding(), f.Kind == check.Unprobed && severalOwnRows(t):
				refused = append(refused, f)
			default:
				later[f.Table] = append(later[f.Table], f)
			}
		}
	}
	obstacles = map[string][]string{}
	for name, faults := range later {
		obstacles[name] = texts(faults)
	}
	return obstacles, refusal(refused)
}

// differences returns how a shard's tables differ from the home shard's, beyond what findings on either tell. Pure.
func differences(home, s shardFacts, l check.Layout) []check.Finding {
	return slices.DeleteFunc(check.Differences(home.Shard, s.Shard, l), func(f check.Finding) bool {
		return f.Kind != check.Differs
	})
}

func hasKind(t *topology.Topology, name string, kind topology.TableKind) bool {
	record := t.Table(name)
	return record != nil && record.Kind == kind
}

// without returns a layout that says nothing of some tables. Keyspaces may name them without their schema. Pure.
func without(l check.Layout, home shardFacts, tables []string) check.Layout {
	listed := func(name string) bool {
		t := home.Find(name)
		return t != nil && slices.Contains(tables, t.Plain())
	}
	l.Sharded = slices.DeleteFunc(l.Sharded, func(s check.Sharded) bool { return listed(s.Table) })
	l.Reference = slices.DeleteFunc(l.Reference, func(r check.Reference) bool { return listed(r.Table) })
	return l
}

// Referencing checks that tables, named as their records will be, can be reference tables. The error may be a
// *topology.Refusal.
func (r *Reading) Referencing(tables []string) error {
	in, t, shards := r.inspector, r.topology, r.shards
	l := without(in.layout(t), shards[0], tables)
	for _, name := range tables {
		l.Reference = append(l.Reference, check.Reference{Table: name, Planned: true})
	}
	var refused []Fault
	if slices.ContainsFunc(tables, func(name string) bool { return !hasKind(t, name, topology.ReferenceTable) }) {
		refused = slices.Concat(requirements(shards, in.intent(t, l)), lackingForTables(shards),
			in.unequalRights(shards), r.unlike)
	}
	for _, s := range shards {
		refused = append(refused, on(s.Name, check.Findings(s.Definitions, l), func(f check.Finding) bool {
			return f.Blocks() && slices.Contains(tables, f.Table)
		})...)
	}
	return refusal(refused)
}

// Joining checks that a shard can be added. next is the topology that has it. bare says that its database is yet to get
// a copy of the home shard's schema. The error may be a *topology.Refusal.
func (in *Inspector) Joining(
	ctx context.Context, next *topology.Topology, name string, bare bool,
) (warnings []string, err error) {
	if err := refusal(in.unlikeDefaults(ctx, next, named(name), bare)); err != nil {
		return nil, err
	}
	l := in.layout(next)
	intent := in.intent(next, l)
	if !intent.Sharded && !intent.Reference {
		return nil, nil
	}
	shards := in.read(ctx, next, depth{tables: true, roles: true})
	home, joining := shards[0], shards[slices.IndexFunc(shards, func(s shardFacts) bool { return s.Name == name })]
	if joining.err != nil {
		return nil, &topology.Refusal{Reason: joining.err.Error()}
	}
	for _, s := range shards { // one that is down holds up no other
		if s.err != nil {
			warnings = append(warnings, fmt.Sprintf("not all could be checked: %v", s.err))
		}
	}
	refused := requirements(shards, intent)
	if home.err != nil {
		return warnings, refusal(refused)
	}
	for _, f := range in.roleFaults([]shardFacts{home, joining}) {
		if f.Blocks() && intent.Reference { // it would get their rows at once
			refused = append(refused, f)
		} else {
			warnings = append(warnings, texts([]Fault{f})...)
		}
	}
	var found []check.Finding
	if bare {
		copied := *home.Definitions
		copied.Role = new(*home.Role)
		copied.Role.Quoted, copied.Role.MayMute = joining.server.Role, joining.server.MayMute
		found = check.Copies(&copied, l)
	} else {
		found = misfits(home, joining, l)
		for _, f := range unlikeSharded(home, joining, l) {
			// Migrations run on every shard, and would fail for a missing table. All else matters once rows move.
			if f.Kind == check.OneSided && intent.SQLPort && !l.Lenient {
				found = append(found, f)
			} else if intent.SQLPort {
				warnings = append(warnings, f.String())
			}
		}
	}
	return warnings, refusal(append(refused, on(name, found, check.Finding.Blocks)...))
}

// misfits returns what keeps a new shard from getting its copies of reference tables, which it does at once. Pure.
func misfits(home, joining shardFacts, l check.Layout) []check.Finding {
	var copies check.Layout
	for _, r := range l.Reference {
		if t := home.Find(r.Table); t != nil {
			copies.Reference = append(copies.Reference, check.Reference{Table: t.Plain(), Planned: true})
		}
	}
	own := slices.DeleteFunc(check.Findings(joining.Definitions, copies), func(f check.Finding) bool {
		return f.Kind == check.Missing || f.Other != "" // these show as differences
	})
	return slices.Concat(own, check.Differences(home.Shard, joining.Shard, copies), check.Copies(joining.Definitions, copies))
}

// unlikeSharded returns how the sharded tables of a new shard differ from the home shard's. Pure.
func unlikeSharded(home, joining shardFacts, l check.Layout) []check.Finding {
	found := check.Differences(home.Shard, joining.Shard, check.Layout{Sharded: l.Sharded})
	return slices.DeleteFunc(found, func(f check.Finding) bool {
		return f.Kind == check.GuardsDiffer // table shard adds the guards once it has joined
	})
}

// Spreading returns what keeps rows of sharded tables from being on several shards, each with its cure. It
// passes over a shard that does not answer.
func (in *Inspector) Spreading(ctx context.Context, t *topology.Topology) []string {
	l := in.layout(t)
	intent := in.intent(t, l)
	intent.Spread = true
	shards := in.read(ctx, t, depth{tables: !l.Lenient, roles: intent.SQLPort})
	faults := slices.Concat(requirements(shards, intent), in.unequalRights(shards),
		in.unlikeDefaults(ctx, t, weighted, false))
	if !l.Lenient {
		faults = slices.Concat(faults, in.refusedCode(ctx, t, shards[0], l), unprobed(shards, l))
	}
	return texts(faults)
}
