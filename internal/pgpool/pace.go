package pgpool

import (
	"cmp"
	"time"
)

const (
	// paceWindow is roughly how many admissions the average of the pace covers.
	paceWindow = 4
	// overloadWaits is how long an overload is assumed to last, in multiples of the longest wait.
	overloadWaits = 4
)

// pace measures how fast the queue moves.
type pace struct {
	interval time.Duration // moving average of the time between two admissions from the queue; 0 if unknown
	since    time.Time     // the last such admission, or when the queue was last empty
	overload Overload
}

// started records that a caller has entered an empty queue.
func (p *pace) started(now time.Time) { p.since = now }

// admitted records that a caller has been admitted after waiting.
func (p *pace) admitted(now time.Time, waited, maxWait time.Duration) {
	took := min(now.Sub(p.since), maxWait)
	p.interval = cmp.Or(p.interval, took)
	p.interval += (took - p.interval) / paceWindow
	p.since = now
	p.overload.Served(now, waited, maxWait)
}

// timedOut records that a caller has waited in vain.
func (p *pace) timedOut(now time.Time, maxWait time.Duration) {
	p.interval = max(p.interval, min(now.Sub(p.since), maxWait))
	p.overload.TimedOut(now, maxWait)
}

// queueBound is how many requests may wait under overload: as many as are admitted within maxWait at the given
// interval. However slow that is, it leaves a waiter for each session that is released.
func queueBound(interval, maxWait time.Duration, capacity, maxQueue int) int {
	if interval <= 0 {
		return maxQueue
	}
	return min(max(int(maxWait/interval), capacity+2), maxQueue)
}

// Overload tells a queue that does not keep up from one that grows for a moment. An overload begins when a waiter times
// out, and lasts while others keep waiting long. A queue should shed by prediction only then, because a wrong guess
// costs a request that could have been served. The zero value is ready. It is not safe for concurrent use.
type Overload struct{ until time.Time }

// TimedOut records that a waiter has given up after maxWait.
func (o *Overload) TimedOut(now time.Time, maxWait time.Duration) {
	o.until = now.Add(overloadWaits * maxWait)
}

// Served records how long a waiter has waited before it was served.
func (o *Overload) Served(now time.Time, waited, maxWait time.Duration) {
	if o.Active(now) && waited >= maxWait/2 {
		o.TimedOut(now, maxWait)
	}
}

// Active reports whether the queue is overloaded.
func (o *Overload) Active(now time.Time) bool { return now.Before(o.until) }
