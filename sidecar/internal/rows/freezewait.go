package rows

import "time"

// freezesInARow is how many flushes one promotion can cause: for the timeline, the lost slot and the incarnation.
const freezesInARow = 3

// freezeWait bounds a writer's wait for frozen copies. A shard that has reached a later epoch is not stuck, so the
// limit begins anew; but not for ever, since a SQL transaction keeps its row locks.
type freezeWait struct {
	limit time.Duration

	epoch    uint64
	freezes  int
	deadline time.Time
}

// left returns how much longer the writer may wait, after it has found copies frozen in an epoch.
func (f *freezeWait) left(epoch uint64, now time.Time) time.Duration {
	if f.freezes == 0 || epoch > f.epoch && f.freezes < freezesInARow {
		f.epoch, f.deadline = epoch, now.Add(f.limit)
		f.freezes++
	}
	return f.deadline.Sub(now)
}
