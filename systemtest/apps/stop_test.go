package apps

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"ringside/internal/rig"
)

// Sidekiq fetches with a plain BRPOP, so the reply is the only copy of a job. Half of the consumers have a backlog,
// and the others mostly wait on the server.
func TestStoppingSidecarLosesNoPoppedElement(t *testing.T) {
	t.Parallel()
	const rounds, queues, consumersPerQueue = 4, 4, 4
	c := startCluster(t, defaults)
	rig.Soak(t)
	stopping := c.Sidecars[1]
	producer := rig.DialRedis(t, c.Sidecars[0].Redis, 0).Client

	for round := range rounds {
		var pushed, popped atomic.Int64
		var producing, consuming sync.WaitGroup
		ctx, stopProducing := context.WithCancel(t.Context())
		var keys []string
		for q := range queues {
			key := fmt.Sprintf("queue:%d:%d", round, q)
			keys = append(keys, key)
			batch := slices.Repeat([]string{"job"}, 1+q%2*2*consumersPerQueue)
			producing.Go(func() {
				for ctx.Err() == nil {
					if err := producer.LPush(t.Context(), key, batch).Err(); err != nil {
						t.Errorf("LPUSH: %v", err)
						return
					}
					pushed.Add(int64(len(batch)))
				}
			})
			for range consumersPerQueue {
				consumer := rig.DialRedis(t, stopping.Redis, 0).Client
				consuming.Go(func() {
					for consumer.BRPop(t.Context(), 0, key).Err() == nil {
						popped.Add(1)
					}
				})
			}
		}

		rig.Await(t, "the consumers are at work", func() bool { return popped.Load() > 500 })
		err := stopping.Stop()
		consuming.Wait()
		stopProducing()
		producing.Wait()
		rig.Must(t, err)

		var left int64
		for _, key := range keys {
			n, err := producer.LLen(t.Context(), key).Result()
			rig.Must(t, err)
			left += n
		}
		if popped.Load()+left != pushed.Load() {
			t.Errorf("round %d: of %d elements, the consumers got %d and the lists have %d: %d are lost",
				round, pushed.Load(), popped.Load(), left, pushed.Load()-popped.Load()-left)
		}
		rig.Must(t, stopping.Start(t.Context()))
	}
}
