package unique

import (
	"context"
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
	return c.shards.Needs(ctx, shard, encode(t.PerShard()), t.Epoch)
}
