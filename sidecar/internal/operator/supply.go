package operator

import (
	"context"

	"ringside/shard/origin"
)

// Supply is mover.Mover.Supply, for a shard of the current topology.
func (s *Shards) Supply(ctx context.Context, shard string, needs []origin.EndpointNeed) []error {
	return s.mover.Supply(ctx, shard, needs)
}
