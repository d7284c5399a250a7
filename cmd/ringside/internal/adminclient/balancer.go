package adminclient

import (
	"context"

	"ringside/sidecar/admin"
)

// Balancer returns what the balancer does, and the load of the shards.
func (c *Client) Balancer(ctx context.Context) (Answer[admin.BalancerStatus], error) {
	return get[admin.BalancerStatus](ctx, c, "/balancer", nil)
}

// SwitchBalancer switches the cluster's balancer on or off.
func (c *Client) SwitchBalancer(ctx context.Context, on bool) (Answer[admin.BalancerStatus], error) {
	path := "/balancer/off"
	if on {
		path = "/balancer/on"
	}
	return post[admin.BalancerStatus](ctx, c, path, struct{}{})
}
