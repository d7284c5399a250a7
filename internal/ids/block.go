package ids

import "time"

const (
	// lifetime is how long drawn values may be handed out, and the period over which demand is counted.
	lifetime = time.Second
	// Blocks are drawn once the demand has been steadyFrom in steadyPeriods running, or has reached busyFrom. Until
	// then ids have no gaps that a server would not leave, so a short script gets consecutive ones.
	steadyFrom    = 5
	steadyPeriods = 2
	busyFrom      = 100
	// blockShare is the part of the demand that one block covers, up to maxBlock values.
	blockShare = 2
	maxBlock   = 4096
)

// block is the values of one sequence that are drawn and not handed out, in the order of drawing.
type block struct {
	values  []int64
	expires time.Time
}

// take moves values to dst until that has n, and discards those that accept refuses.
func (b *block) take(dst []int64, n int, accept func(int64) bool, now time.Time) []int64 {
	if !now.Before(b.expires) {
		b.values = nil
	}
	for ; len(b.values) > 0 && len(dst) < n; b.values = b.values[1:] {
		if accept(b.values[0]) {
			dst = append(dst, b.values[0])
		}
	}
	return dst
}

// demand counts requests, not values: a request for many is worth a round trip of its own.
type demand struct {
	since           time.Time
	present, former int // in the period that began then, and in the one before
	steady          int // periods running, up to the former, that have had steadyFrom requests
}

func (d *demand) note(now time.Time) {
	switch age := now.Sub(d.since); {
	case age >= 2*lifetime:
		*d = demand{since: now}
	case age >= lifetime && d.present < steadyFrom:
		*d = demand{since: now, former: d.present}
	case age >= lifetime:
		*d = demand{since: now, former: d.present, steady: min(d.steady+1, steadyPeriods)}
	}
	d.present++
}

// spare returns how many values to draw for later requests.
func (d *demand) spare() int {
	requests := max(d.present, d.former)
	if requests < busyFrom && d.steady < steadyPeriods {
		return 0
	}
	return min(requests/blockShare, maxBlock)
}
