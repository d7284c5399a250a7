package feed

import (
	"context"
	"fmt"
	"time"

	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// agreedPoll is how often AwaitAgreed asks whether the sidecars agree.
const agreedPoll = 20 * time.Millisecond

// AwaitAgreed returns a topology that all sidecars have had at once, or an error when ctx ends. Every later topology
// follows from that one, so even without a catalog nothing in it is displaced any more.
func AwaitAgreed(ctx context.Context, holder *topology.Holder, unanimous func() bool) (*topology.Topology, error) {
	for {
		if t := holder.Current(); unanimous() && holder.Current() == t {
			return t, nil
		}
		if wait.Sleep(ctx, agreedPoll) != nil {
			return nil, fmt.Errorf("not all sidecars have the same ring yet: %w", ctx.Err())
		}
	}
}
