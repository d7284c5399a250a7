package unique

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// registerEvery is far below the time after which a shard forgets a sidecar's key.
const registerEvery = time.Hour

// Needs lists what a shard lacks to enforce the constraints: triggers that are to be added, and with a cure what only
// an operator can supply.
func (c *Cluster) Needs(ctx context.Context, t *topology.Topology, shard string) ([]origin.EndpointNeed, error) {
	if !Applies(t) {
		return nil, nil
	}
	// A transaction whose snapshot is older than the key's registration could not use it.
	if at, _ := c.registered.Load(shard); at == nil || time.Since(at.(time.Time)) > registerEvery {
		if _, err := c.Aside(ctx).Call([]Call{c.plainCall(shard, Aside, request{Op: "register"})}); err == nil {
			c.registered.Store(shard, time.Now())
		}
	}
	needs, err := c.shards.Needs(ctx, shard, encode(t.PerShard()), t.Epoch)
	if err == nil {
		c.lacking.Store(shard, needs)
	}
	return needs, err
}

// Gap is an index that holds only within each shard, although no operator has accepted that.
type Gap struct{ What, Why, Cure string }

// Gaps returns those that the last calls of Needs have found.
func (c *Cluster) Gaps(t *topology.Topology) (gaps []Gap) {
	if !Applies(t) {
		return nil
	}
	for _, shard := range t.Shards {
		stored, _ := c.lacking.Load(shard.Name)
		needs, _ := stored.([]origin.EndpointNeed)
		for _, need := range needs {
			if need.Cure != "" && !slices.ContainsFunc(gaps, func(g Gap) bool { return g.What == need.Without }) {
				gaps = append(gaps, Gap{
					What: need.Without, Why: fmt.Sprintf("on shard %s: %s", shard.Name, need.What),
					Cure: need.Cure + "; or accept that by `ringside table unique INDEX --per-shard`",
				})
			}
		}
	}
	return gaps
}
