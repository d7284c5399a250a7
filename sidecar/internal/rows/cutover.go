package rows

import (
	"context"
	"sync"
	"time"

	"ringside/internal/wait"
	"ringside/shard/origin"
)

// cutOverPoll is how often a shard is asked whether its cut-over has ended.
const cutOverPoll = 5 * time.Millisecond

// cutOvers lets all requests that wait for a shard's cut-over share one poller.
type cutOvers struct {
	fleet   *origin.Fleet
	mu      sync.Mutex
	polling map[string]chan struct{} // by shard; closed when the poller stops
}

func newCutOvers(fleet *origin.Fleet) *cutOvers {
	return &cutOvers{fleet: fleet, polling: map[string]chan struct{}{}}
}

// await returns when the shard's cut-over has ended, the shard cannot be asked, or ctx ends. The first caller polls;
// the others return when it does, at the latest.
func (c *cutOvers) await(ctx context.Context, name string) {
	c.mu.Lock()
	done := c.polling[name]
	if done != nil {
		c.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
		}
		return
	}
	done = make(chan struct{})
	c.polling[name] = done
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		delete(c.polling, name)
		c.mu.Unlock()
		close(done)
	}()
	tick := time.NewTicker(cutOverPoll)
	defer tick.Stop()
	for wait.Tick(ctx, tick.C) {
		if active, err := c.fleet.CuttingOver(ctx, name); err != nil || !active {
			return
		}
	}
}
