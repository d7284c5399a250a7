package operator

import (
	"context"
	"fmt"
	"slices"

	"ringside/internal/each"
	"ringside/ring"
	"ringside/shard/catalog"
	"ringside/shard/mover"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/shardload"
	"ringside/sidecar/topology"
)

// survey returns the load to expect from what all sidecars remember, and the topology that it is summed by.
func (s *Shards) survey(ctx context.Context) (*topology.Topology, shardload.Load) {
	t := s.topology.Current()
	load := s.Load.Survey(ctx, t, shardload.Question{Period: shardload.History, UpToNow: true})
	return t, load.Expected(t.ShardTable())
}

// loadToPlanBy returns the Load and Fixed of a mover.Request. Each vnode that has to leave a shard of weight 0 gets a
// tenth of the mean on top: nearly idle vnodes still hold rows, and must not all go to one shard. Pure.
func loadToPlanBy(t *topology.Topology, load shardload.Load) (vnodes, fixed []float64, err error) {
	sum := each.Sum(load.Vnodes, func(requests float64) float64 { return requests })
	if sum == 0 {
		return nil, nil, &topology.Refusal{Reason: fmt.Sprintf(
			"no row that a vnode could take along was loaded or written (%v): try again under load, or leave out --by load",
			admin.NewLoadSurvey(load.Sidecars, load.Silent, load.Seconds))}
	}
	vnodes = slices.Clone(load.Vnodes)
	for v, owner := range t.ShardTable() {
		if owner != ring.None && t.Shards[owner].Weight == 0 {
			vnodes[v] += sum / ring.Vnodes / 10
		}
	}
	fixed = slices.Clone(load.Fixed)
	for i, sh := range t.Shards {
		if sh.Weight == 0 {
			fixed[i] = 0 // a tenant with a shard of its own is not for the others to share
		}
	}
	return vnodes, fixed, nil
}

// plannedShards returns each shard's vnodes and load, now and after the parts have moved. Pure.
func plannedShards(t *topology.Topology, load shardload.Load, parts []catalog.NewPart) []admin.PlannedShard {
	now, then := t.ShardTable(), slices.Clone(t.ShardTable())
	for _, p := range parts {
		if to := t.ShardIndex(p.To); p.Key == "" && to >= 0 {
			for _, v := range p.Vnodes {
				then[v] = uint16(to)
			}
		}
	}
	vnodes, vnodesThen := ring.Counts(now, len(t.Shards)), ring.Counts(then, len(t.Shards))
	requests, requestsThen := load.ByShard(now), load.ByShard(then)
	out := make([]admin.PlannedShard, len(t.Shards))
	for i, s := range t.Shards {
		out[i] = admin.PlannedShard{
			Name: s.Name, Weight: s.Weight, Vnodes: vnodes[i], VnodesThen: vnodesThen[i],
			Load: load.Rate(requests[i]), LoadThen: load.Rate(requestsThen[i]),
		}
	}
	return out
}

// undoesBalancer warns of a move by the number of vnodes where the balancer has been placing them by load.
func (s *Shards) undoesBalancer(ctx context.Context, want admin.MoveRequest) string {
	if want.ByLoad || want.To != "" || want.Key != "" {
		return ""
	}
	journal, err := s.feed.Catalog().Get(ctx)
	if err != nil {
		return "" // the move itself will say so
	}
	if record, err := journal.Balancer(ctx); err != nil || !record.On && record.Move == 0 {
		return ""
	}
	return "this move evens out the number of vnodes, and so undoes what the balancer has done; `--by load` does not"
}

// Journal returns the way to the catalog, or nil in a cluster without one.
func (s *Shards) Journal() func(context.Context) (*catalog.Catalog, error) {
	if s.mover == nil {
		return nil
	}
	return s.feed.Catalog().Get
}

// Down returns the shards that this sidecar cannot reach.
func (s *Shards) Down() (names []string) {
	for _, p := range s.Fleet.Pools() {
		if !p.DownSince.IsZero() {
			names = append(names, p.Name)
		}
	}
	return names
}

// PlanPlaced implements balancer.Mover.
func (s *Shards) PlanPlaced(ctx context.Context, placed map[string][]uint16) (mover.Plan, error) {
	return s.mover.Plan(ctx, mover.Request{Placed: placed})
}

// StartPlanned implements balancer.Mover. Making the plan may have taken seconds, so it looks at the topology again.
func (s *Shards) StartPlanned(ctx context.Context, p mover.Plan, claim catalog.BalancerClaim) (int64, error) {
	s.feed.Refresh(ctx)
	t := s.topology.Current()
	unwanted := func(part catalog.NewPart) bool {
		to := t.ShardIndex(part.To)
		return to < 0 || t.Shards[to].Weight == 0
	}
	if t.Changing() || t.ChangingTable() != nil || slices.ContainsFunc(p.Parts, unwanted) {
		return 0, catalog.ErrConflict
	}
	id, err := s.mover.StartForBalancer(ctx, p, claim)
	if err != nil {
		return 0, err
	}
	return id, s.yieldToTableChange(ctx, id)
}
