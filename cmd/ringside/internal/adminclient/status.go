package adminclient

import (
	"context"

	"ringside/sidecar/admin"
)

// Status returns what is wrong in the cluster, as all its sidecars see it.
func (c *Client) Status(ctx context.Context) (Answer[admin.Status], error) {
	return get[admin.Status](ctx, c, "/status", nil)
}
