package main

import (
	"context"
	"fmt"

	"ringside/loadtest/gauge"
)

// No one size of twemproxy's buffers (mbufs) is best for every load. Larger ones need fewer system calls. But each
// message takes a whole buffer, and after parsing one message twemproxy copies the rest of the buffer into a new one,
// so pipelines of small messages can be cheaper with small buffers. Each measure therefore tries several sizes.
var (
	smallValueMbufs = []int{512, 2 << 10, 4 << 10, 16 << 10}
	mgetMbufs       = []int{512, 4 << 10, 16 << 10, 64 << 10}
	largeValueMbufs = []int{16 << 10, 64 << 10, 256 << 10, 2 << 20}
)

// idleMbuf is the smallest size, which twemproxy's notes recommend for many connections.
const idleMbuf = 512

// trialRounds is how many trials of each size count at most. One more before them fills the buffers.
const trialRounds = 3

func (r *rig) rivalName() string {
	if r.before != nil {
		return r.before.name
	}
	return "twemproxy"
}

// rival returns the proxy that a measure compares ringside with: the program of --before, or else bestTwemproxy.
func (r *rig) rival(ctx context.Context, mbufSizes []int, trial func(*proxy) (cost float64, err error)) (*proxy, error) {
	if r.before != nil {
		return r.before, nil
	}
	return r.bestTwemproxy(ctx, mbufSizes, trial)
}

// bestTwemproxy starts a twemproxy with that one of the buffer sizes for which trial returns the lowest cost. The sizes
// take turns, as all contestants do.
func (r *rig) bestTwemproxy(ctx context.Context, mbufSizes []int, trial func(*proxy) (float64, error)) (*proxy, error) {
	if r.o.MbufSize != 0 {
		return r.startTwemproxy(ctx, r.o.MbufSize)
	}
	candidates := make([]*proxy, len(mbufSizes))
	for i, size := range mbufSizes {
		var err error
		if candidates[i], err = r.startTwemproxy(ctx, size); err != nil {
			return nil, err
		}
	}
	costs := make([][]float64, len(candidates))
	for round := range 1 + min(trialRounds, r.o.Rounds) {
		for i, p := range candidates {
			cost, err := trial(p)
			if err != nil {
				return nil, fmt.Errorf("trial of %s: %w", p.settings, err)
			}
			if round > 0 {
				costs[i] = append(costs[i], cost)
			}
		}
	}
	best := candidates[cheapest(costs)]
	best.settings += fmt.Sprintf("; -m is the best of %v", mbufSizes)
	for _, p := range candidates {
		if p == best {
			continue
		}
		if err := p.stop(); err != nil {
			return nil, err
		}
	}
	return best, nil
}

// cheapest returns the index of the candidate whose trials have the lowest median cost.
func cheapest(costs [][]float64) int {
	best := 0
	for i := range costs {
		if gauge.Median(costs[i]) < gauge.Median(costs[best]) {
			best = i
		}
	}
	return best
}

// against names the rival and its settings in each of the figures.
func against(rival *proxy, figures ...gauge.Figure) []gauge.Figure {
	for i, f := range figures {
		figures[i] = f.Against(rival.settings)
	}
	return figures
}
