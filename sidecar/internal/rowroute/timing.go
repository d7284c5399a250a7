package rowroute

import "time"

// PhaseHold is how long a shard stays in each phase of a ring change. After one viewTTL no reader starts by the
// previous view; the second covers reads that started at the last moment.
func PhaseHold(viewTTL time.Duration) time.Duration { return 2 * viewTTL }

// WarmAfter is how long a shard is in phase Preparing before entries are copied to their new servers; hold is
// PhaseHold. It exceeds viewTTL, so a writer that began by the previous view, and deletes only the former copy, has
// either been acknowledged or will ask for the view again.
func WarmAfter(hold time.Duration) time.Duration { return hold * 5 / 8 }
