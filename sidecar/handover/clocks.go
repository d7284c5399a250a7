package handover

import "time"

// clockTolerance is by how much the clocks of two servers may differ and still count as one.
const clockTolerance = 50 * time.Millisecond

// clocks are a reading of the destination's time and a later one of the source's, in ms since 1970.
type clocks struct {
	destination, source int64
	apart               time.Duration // at most so much time has passed between the two
}

// expiry returns when a copy expires on the destination; 0: never. life and at are what PTTL and PEXPIRETIME have said
// on the source after both readings; at is negative also where the source has not said it.
//
// Where the clocks agree, the copy gets the very time of the original. Otherwise that time would mean another moment,
// and the copy gets the life that is left, less the time between the readings (H4).
func (c clocks) expiry(life, at int64) int64 {
	ahead, tolerance := c.source-c.destination, clockTolerance.Milliseconds()
	switch {
	case life < 0:
		return 0
	case at > 0 && -tolerance <= ahead && ahead <= c.apart.Milliseconds()+tolerance:
		return at
	}
	return c.destination + life
}
