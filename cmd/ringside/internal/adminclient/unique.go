package adminclient

import (
	"context"

	"ringside/sidecar/admin"
)

// SetUnique has a unique index hold only within each shard, or in the whole cluster again.
func (c *Client) SetUnique(ctx context.Context, index string, perShard bool) (Answer[admin.UniqueChange], error) {
	want := admin.UniqueRequest{Index: index, PerShard: &perShard}
	return post[admin.UniqueChange](ctx, c.extended(shardScanLimit), "/tables/unique", want)
}
