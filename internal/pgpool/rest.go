package pgpool

import (
	"sync/atomic"
	"time"
)

// restAfter is how long a pool must have had no caller to keep only one session, which the Monitor then shares.
const restAfter = 5 * time.Second

// rest notes when a pool last had a caller. The Monitor and Background work do not count: they never pause.
type rest struct {
	created time.Time
	last    atomic.Int64 // as a duration since created, which keeps the monotonic clock
}

func (r *rest) used(now time.Time) { r.last.Store(int64(now.Sub(r.created))) }

// atRest reports whether no caller has arrived for restAfter, and none holds a session.
func (p *Pool) atRest() bool {
	now := time.Now()
	return now.Sub(p.rest.created)-time.Duration(p.rest.last.Load()) >= restAfter && p.admission.stats(now).InUse == 0
}
