package handover

import (
	"cmp"
	"context"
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
			all.Go(func() { errs[i] = c.fence(ctx, server, epoch) })
		}
	}
	all.Wait()
	return cmp.Or(errs...)
}

func (c *Carrier) fence(ctx context.Context, server *topology.Cache, epoch uint64) error {
	client, err := c.openDatabase(server.Name, server.RunID, 0) // the shared links last only as long as a hand-over
	if err != nil {
		return err
	}
	defer client.Close()
	if err := c.raise(ctx, client, server.Name, epoch); err != nil {
		return err
	}
	lags := func(caller topology.Caller) bool { return caller.Epoch < epoch }
	return c.rollCall(ctx, client, server.Name, c.cfg.HearPatience, lags)
}
