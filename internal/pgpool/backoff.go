package pgpool

import (
	"sync"
	"time"

	"ringside/internal/wait"
)

const (
	firstBackoff = 100 * time.Millisecond
	lastBackoff  = 8 * time.Second
)

// backoff spaces a pool's connection attempts while the connect semaphore is unavailable. A catalog becomes slow just
// when many sidecars wait for its permits, and they must not all connect to the server then. A pool that has not been
// refused since it last got a slot connects at once, so rows do not depend on the catalog.
type backoff struct {
	mu       sync.Mutex
	refusals int // of a permit or a slot, in a row
	until    time.Time
}

// backoffAfter is the pause after so many refusals in a row. random lies in [0, 1).
func backoffAfter(refusals int, random float64) time.Duration {
	pause := wait.BackoffAfter(refusals, firstBackoff, lastBackoff)
	return time.Duration(float64(pause) * (0.5 + random/2))
}

func (b *backoff) refused(now time.Time, random float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refusals++
	b.until = now.Add(backoffAfter(b.refusals, random))
}

func (b *backoff) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refusals, b.until = 0, time.Time{}
}

// left returns how much of the pause is left.
func (b *backoff) left(now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(b.until.Sub(now), 0)
}
