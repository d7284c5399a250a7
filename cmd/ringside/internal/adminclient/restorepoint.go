package adminclient

import (
	"context"

	"ringside/sidecar/admin"
)

// RestorePoint makes a consistent restore point on all shards and the catalog.
func (c *Client) RestorePoint(ctx context.Context, name string) (Answer[admin.RestorePoint], error) {
	return post[admin.RestorePoint](ctx, c.extended(shardScanLimit), "/restore-point", map[string]string{"name": name})
}
