package rows

import (
	"context"
	"sync"
	"time"

	"ringside/shard/origin"
)

// cutOvers lets those who wait for a cut-over of one shard ask it together.
type cutOvers struct {
	fleet   *origin.Fleet
	mu      sync.Mutex
	polling map[string]chan struct{} // by shard: closed when whoever asks has stopped
}

func newCutOvers(fleet *origin.Fleet) *cutOvers {
	return &cutOvers{fleet: fleet, polling: map[string]chan struct{}{}}
}

// await returns when the shard's cut-over is over, or ctx, or cannot be asked about.
func (c *cutOvers) await(ctx context.Context, name string) {
	c.mu.Lock()
	asking := c.polling[name]
	if asking != nil {
		c.mu.Unlock()
		select {
		case <-asking:
		case <-ctx.Done():
		}
		return
	}
	asking = make(chan struct{})
	c.polling[name] = asking
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		delete(c.polling, name)
		c.mu.Unlock()
		close(asking)
	}()
	tick := time.NewTicker(cutOverPoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if under, err := c.fleet.CuttingOver(ctx, name); err != nil || !under {
			return
		}
	}
}
