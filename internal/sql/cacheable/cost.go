package cacheable

import "time"

const (
	// costWindow is about how many measurements a Cost averages.
	costWindow = 4
	// remeasureEvery is the number of quick executions of which one is measured, in case the shape has become slow.
	remeasureEvery = 32
	// oversizePause is how long a shape stays on the primary after an answer that was too large for a replica.
	oversizePause = 10 * time.Second
)

// Cost is the server time that a shape's executions take. Only a replica measures it, since the time of a round trip to
// the primary includes the network and the queues. The zero value is that of a new shape.
type Cost struct {
	mean        time.Duration // 0: it has not been measured
	unmeasured  int           // quick executions since the last measurement
	oversizedAt time.Time
}

// Repays reports whether the next execution should go to a replica, if that pays from a server time of bound.
func (c *Cost) Repays(bound time.Duration) bool {
	if c.mean == 0 || c.mean >= bound {
		return true
	}
	c.unmeasured = (c.unmeasured + 1) % remeasureEvery
	return c.unmeasured == 0
}

// Measured takes the server time of an execution. It ignores one that is not positive.
func (c *Cost) Measured(took time.Duration) {
	switch {
	case took <= 0:
	case c.mean == 0:
		c.mean = took
	default:
		c.mean += (took - c.mean) / costWindow
	}
}

// NoteOversized notes an answer that was too large for a replica, and so was computed twice.
func (c *Cost) NoteOversized(now time.Time) { c.oversizedAt = now }

// Oversized reports whether there has lately been such an answer.
func (c *Cost) Oversized(now time.Time) bool { return now.Sub(c.oversizedAt) < oversizePause }
