package peers

import (
	"slices"
	"time"

	"ringside/internal/wait"
	"ringside/shard"
)

const (
	// firstVerdictWait is how long rows are served after their confirmation has expired, until a round has ended.
	firstVerdictWait = expiryPoll + witnessTimeout + 100*time.Millisecond
	// verdictTTL is how long after the start of a round its verdict holds. The next round has ended by then.
	verdictTTL = slowPoll + firstVerdictWait + expiryPoll
)

// A verdict is the result of one round of the partitionDetector. It is immutable, and nil stands for none.
//
// A verdict that is missing or old counts against the sidecar, because the detector stalls with its process:
//
//  1. Sidecar A is paused, or gets no processor time.
//  2. Sidecar B flushes a keyspace, and then writes a row. A's generation still has the old copy.
//  3. A goes on, and handles a read before the detector has asked B.
type verdict struct {
	asked  time.Time
	down   []*shard.Confirmation // of the shards that seem down for all sidecars
	cutOff []*shard.Confirmation // of the other shards that this sidecar does not hear
}

func (v *verdict) foundCutOff(c *shard.Confirmation) bool {
	return v != nil && slices.Contains(v.cutOff, c)
}

// refuses reports whether the rows of c, which has expired at the time expiry, must not be served now.
func (v *verdict) refuses(c *shard.Confirmation, expiry, now time.Time) bool {
	if v.foundCutOff(c) {
		return true
	}
	seemsDown := v != nil && slices.Contains(v.down, c) && wait.Age(v.asked, now) <= verdictTTL
	return !seemsDown && wait.Age(expiry, now) > firstVerdictWait
}
