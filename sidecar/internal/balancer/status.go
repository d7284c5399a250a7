package balancer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/shard/catalog"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/shardload"
	"ringside/sidecar/topology"
)

// Handlers returns the functions behind the admin API's routes of the balancer.
func (b *Balancer) Handlers() admin.Balancer {
	return admin.Balancer{Status: b.Status, Switch: b.Switch}
}

// unavailable says why this cluster can have no balancer.
func (b *Balancer) unavailable() error {
	switch t := b.deps.Topology.Current(); {
	case b.deps.Journal == nil || len(t.Shards) == 0:
		return &topology.Refusal{Reason: "this cluster has no shards, so there is no load to balance"}
	case t.Format() < topology.Format2: // its sidecars need not know how to tell their load
		return &topology.Refusal{
			Reason: "the balancer needs cluster format 2, and this cluster has format 1: run `ringside cluster upgrade` first",
		}
	}
	return nil
}

// Switch switches the cluster's balancer on or off, and returns its status. A move that is under way goes on.
func (b *Balancer) Switch(ctx context.Context, on bool) (admin.BalancerStatus, error) {
	b.deps.Refresh(ctx)
	if err := b.unavailable(); err != nil {
		if on {
			return admin.BalancerStatus{}, err
		}
		return b.Status(ctx)
	}
	journal, err := b.deps.Journal(ctx)
	if err == nil {
		err = journal.SwitchBalancer(ctx, on)
	}
	if err != nil {
		return admin.BalancerStatus{}, err
	}
	status, err := b.Status(ctx)
	if status.Sidecar == "" { // an extra round of a sidecar that acts already would count requests twice
		b.wakeup.Wake()
	}
	return status, err
}

// Status returns what the balancer does, whichever sidecar acts for it, and the load of the shards, also if it is off.
func (b *Balancer) Status(ctx context.Context) (admin.BalancerStatus, error) {
	status := admin.BalancerStatus{State: admin.BalancerOff, Why: "it starts no moves"}
	if err := b.unavailable(); err != nil {
		status.Why = err.Error()
	} else if err := b.readRecord(ctx, &status); err != nil {
		return admin.BalancerStatus{}, err
	}
	if t := b.deps.Topology.Current(); len(t.Shards) > 0 {
		period := time.Duration(patienceRounds) * b.deps.Round
		load := b.deps.Load.Survey(ctx, t, shardload.Question{Period: period})
		status.Shards = shardLoads(layoutOf(t), load)
		status.Load = admin.NewLoadSurvey(load.Sidecars, load.Silent, load.Seconds)
	}
	return status, nil
}

func (b *Balancer) readRecord(ctx context.Context, status *admin.BalancerStatus) error {
	journal, err := b.deps.Journal(ctx)
	if err != nil {
		return err
	}
	record, err := journal.Balancer(ctx)
	if err != nil {
		return err
	}
	if record.Move != 0 {
		parts, err := journal.Parts(ctx, 0, record.Move)
		if err != nil {
			return err
		}
		status.LastMove = lastMove(record.Move, parts)
	}
	if status.On = record.On; !record.On {
		return nil
	}
	m := recall(record)
	status.State, status.Why, status.Hot = m.State, m.Why, m.Hot
	if at := strings.LastIndexByte(record.Holder, '/'); at >= 0 {
		status.Sidecar = record.Holder[:at]
	}
	if status.Sidecar == "" || m.State == "" {
		status.State, status.Why = admin.BalancerWaiting, "a sidecar is about to take it up"
	}
	return nil
}

// lastMove describes a move by those of the parts that belong to it. Pure.
func lastMove(id int64, parts []catalog.Part) *admin.BalancerMove {
	o := outcomeOf(id, parts)
	move := &admin.BalancerMove{ID: id, State: string(o.state), Why: o.why}
	var flows []flow
	for _, p := range parts {
		if p.Move == id {
			flows, move.Started = append(flows, flow{p.From, p.To, p.Count}), p.Created
		}
	}
	move.What = describeFlows(flows)
	return move
}

type flow struct {
	from, to string
	vnodes   int
}

func flowsOf(parts []catalog.NewPart) string {
	flows := each.Map(parts, func(p catalog.NewPart) flow { return flow{p.From, p.To, len(p.Vnodes)} })
	return describeFlows(flows)
}

// describeFlows adds up the flows between the same two shards, and lists them.
func describeFlows(flows []flow) string {
	slices.SortFunc(flows, func(a, b flow) int { return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(a.to, b.to)) })
	var texts []string
	for i, f := range flows {
		if i+1 < len(flows) && flows[i+1].from == f.from && flows[i+1].to == f.to {
			flows[i+1].vnodes += f.vnodes
		} else {
			texts = append(texts, fmt.Sprintf("%s from %s to %s", display.Count(f.vnodes, "vnode"), f.from, f.to))
		}
	}
	return strings.Join(texts, ", ")
}

func shardLoads(at layout, load shardload.Load) []admin.ShardLoad {
	have := load.ByShard(at.owners)
	share := fill(at.shards, have, make([]float64, len(have)))
	out := make([]admin.ShardLoad, len(have))
	for i, s := range at.shards {
		out[i] = admin.ShardLoad{
			Name: s.Name, Weight: s.Weight,
			Load: load.Rate(have[i]), Share: load.Rate(share[i]), Fixed: load.Rate(load.Fixed[i]),
		}
	}
	return out
}
