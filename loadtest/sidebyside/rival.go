package main

import (
	"context"
	"fmt"

	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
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

func (r *testbed) rivalName() string {
	if r.before != nil {
		return r.before.name
	}
	return "twemproxy"
}

// rival returns the proxy that a measure compares ringside with: the program of --before, or else bestTwemproxy.
func (r *testbed) rival(
	ctx context.Context, mbufSizes []int, trial func(*proxy) (cost float64, err error),
) (*proxy, error) {
	if r.before != nil {
		return r.before, nil
	}
	return r.bestTwemproxy(ctx, mbufSizes, trial)
}

// bestTwemproxy starts a twemproxy with that one of the buffer sizes for which trial returns the lowest cost. The sizes
// take turns, as all contestants do.
func (r *testbed) bestTwemproxy(
	ctx context.Context, mbufSizes []int, trial func(*proxy) (float64, error),
) (*proxy, error) {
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
	rounds := bench.Rounds{Count: min(trialRounds, r.o.Rounds), WarmUp: 1}
	costs, err := bench.Interleave(rounds, len(candidates), func(i int) (float64, error) {
		cost, err := trial(candidates[i])
		return cost, failureOf("trial of "+candidates[i].settings, err)
	})
	if err != nil {
		return nil, err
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
func cheapest(costs []bench.Series[float64]) int {
	best := 0
	for i := range costs {
		if gauge.Median(costs[i]) < gauge.Median(costs[best]) {
			best = i
		}
	}
	return best
}

// failureOf names the contestant in an error. It returns nil for nil.
func failureOf(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", name, err)
}
