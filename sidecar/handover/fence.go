package handover

import (
	"context"
	"errors"
	"sync"

	"ringside/sidecar/topology"
)

// Fence returns when no sidecar can use plain keys by a topology from before the given epoch, on any server that t
// sends them to. The marker keeps new connections out, and those of sidecars that lag are ended.
func (c *Carrier) Fence(ctx context.Context, t *topology.Topology, epoch uint64) error {
	errs := make([]error, len(t.Caches))
	var all sync.WaitGroup
	for i := range t.Caches {
		if server := &t.Caches[i]; server.Reachable() {
			all.Go(func() { errs[i] = c.fence(ctx, t, server.Name, epoch) })
		}
	}
	all.Wait()
	return errors.Join(errs...)
}

func (c *Carrier) fence(ctx context.Context, t *topology.Topology, server string, epoch uint64) error {
	client, err := c.client(t, server, "")
	if err != nil {
		return err
	}
	if err := c.raise(ctx, client, server, epoch); err != nil {
		return err
	}
	lags := func(caller topology.Caller) bool { return caller.Epoch < epoch }
	return c.rollCall(ctx, client, server, c.cfg.HearPatience, lags)
}
