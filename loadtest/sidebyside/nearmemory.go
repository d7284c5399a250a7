package main

import (
	"context"
	"errors"
	"fmt"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const (
	mib = 1 << 20
	// smallNearMemory is limits.near_memory at --scale 1, in MiB.
	smallNearMemory = 8
	coldValueBytes  = 1 << 10
	// coldReads is how often a cold key is read in succession. The second read is admitted only by chance.
	coldReads = 5
	// memoryRounds bounds the rounds, each of which starts both sidecars anew.
	memoryRounds = 3
	warmUpPasses = 50
)

// memoryUse is what one pass over the cold keys has done to a sidecar.
type memoryUse struct {
	growth  float64     // of its resident memory, in bytes, with what the near cache had before
	metrics nearMetrics // the counters' increase, and the bytes in the end
}

// nearMemory reads ten times as many plain keys as fit into the near cache, and the hot rows between them. The cold
// keys are plain so that the metrics tell their hits from those of the rows. It leaves the sidecars with a small
// near_memory, so it must be the last measure that uses them.
func (r *testbed) nearMemory(ctx context.Context) ([]gauge.Figure, error) {
	limit := max(1, int(smallNearMemory*r.o.Scale)) * mib
	keys := numbered(nearPrefix, 10*limit/coldValueBytes)
	hot, _, err := r.near.rows(ctx, userKey)
	if err != nil {
		return nil, err
	}
	clusters := []*nearCluster{r.near.on, r.near.off}
	for _, c := range clusters {
		set := func(i int) exchange { return setOf(keys[i], padded(keys[i], coldValueBytes)) }
		if _, err := runOnce(ctx, c.sidecar.Redis, eachOnce(len(keys), set)); err != nil {
			return nil, err
		}
		// The loops divide near_memory. With only one, the load can fill all of it.
		c.sidecar.Extra = fmt.Sprintf("%sloops: 1\nlimits: { near_memory: %dMiB }\n", c.near, limit/mib)
	}
	uses, err := bench.Interleave(bench.Rounds{Count: min(r.o.Rounds, memoryRounds)}, len(clusters),
		func(i int) (memoryUse, error) { return clusters[i].readColdKeys(ctx, keys, hot) })
	if err != nil {
		return nil, err
	}
	return judgeMemory(float64(limit), float64(len(keys)), uses[0], uses[1]), nil
}

// readColdKeys starts the sidecar anew and makes one pass.
func (c *nearCluster) readColdKeys(ctx context.Context, keys []string, hot []exchange) (use memoryUse, err error) {
	if err := bench.Restart(ctx, c.sidecar); err != nil {
		return use, err
	}
	// Garbage of any origin first fills the collector's headroom. Both sidecars get there before the start is taken.
	for range warmUpPasses {
		_, err := c.metrics(ctx)
		if err := errors.Join(err, sendAll(ctx, c.sidecar.Redis, hot)); err != nil {
			return use, err
		}
	}
	if c.near != "" {
		err = c.warm(ctx, hot)
	}
	before, late := c.metrics(ctx)
	start, unread := gauge.ResidentKiB(c.sidecar.PID())
	if err := errors.Join(err, late, unread); err != nil {
		return use, err
	}
	if _, err := runOnce(ctx, c.sidecar.Redis, coldAndHot(keys, hot)); err != nil {
		return use, err
	}
	end, err := gauge.ResidentKiB(c.sidecar.PID())
	after, late := c.metrics(ctx)
	after.rowHits -= before.rowHits
	after.fetches -= before.fetches
	after.evictions -= before.evictions
	return memoryUse{float64(end-start)*1024 + before.bytes, after}, errors.Join(err, late)
}

// coldAndHot reads each key coldReads times, each time followed by the next of the hot rows. It does not pipeline the
// cold keys, because the near cache passes over a plain GET that follows an unanswered one.
func coldAndHot(keys []string, hot []exchange) script {
	var reading [clients]struct {
		get  exchange
		left int
	}
	next, reads := 0, 0
	return func(client int, batch *exchange) {
		c := &reading[client]
		if c.left == 0 {
			if next == len(keys) {
				return
			}
			c.get, c.left = getOf(keys[next], padded(keys[next], coldValueBytes)), coldReads
			next++
		}
		batch.add(c.get)
		batch.add(hot[reads%len(hot)])
		c.left--
		reads++
	}
}

// judgeMemory takes near_memory in bytes, and the number of cold keys.
func judgeMemory(limit, keys float64, on, off []memoryUse) []gauge.Figure {
	hotReads := keys * coldReads
	var extra, growthOn, growthOff, taken, hits, fetches, evictions []float64
	for i, use := range on {
		extra = append(extra, max(0, use.growth-off[i].growth)/limit)
		growthOn, growthOff = append(growthOn, use.growth/mib), append(growthOff, off[i].growth/mib)
		taken, hits = append(taken, use.metrics.bytes/limit), append(hits, 100*use.metrics.rowHits/hotReads)
		fetches, evictions = append(fetches, use.metrics.fetches), append(evictions, use.metrics.evictions)
	}
	return []gauge.Figure{
		gauge.Judge("ringside_near_bytes : near_memory", gauge.Limit{Most: 1}, taken,
			"%.0f MiB; %.0f keys, %.0f fetches, %.0f evictions",
			limit/mib, keys, gauge.Median(fetches), gauge.Median(evictions)),
		gauge.Judge("resident growth beyond near off's : near_memory", gauge.Limit{Most: 1}, extra,
			"%.1f and %.1f MiB", gauge.Median(growthOn), gauge.Median(growthOff)),
		gauge.Judge("near hits of the hot rows meanwhile, %", gauge.Limit{Least: 97}, hits, "of %.0f reads", hotReads),
	}
}
