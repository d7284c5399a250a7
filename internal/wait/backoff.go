package wait

import (
	"context"
	"time"
)

// Sleep returns after d, or as soon as ctx ends. Its error is that of ctx, even if d has passed too, so a loop with
// short pauses makes no further attempt after a cancellation.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}

// Backoff returns the pause that follows previous: twice as long, at least first and at most limit. A caller starts,
// and starts again after a success, with a previous pause of 0. Jitter is the caller's.
func Backoff(previous, first, limit time.Duration) time.Duration {
	if previous > limit/2 {
		return limit
	}
	return min(max(2*previous, first), limit)
}

// BackoffAfter is Backoff for a caller that counts its failures in a row. The pause after none is 0.
func BackoffAfter(failures int, first, limit time.Duration) time.Duration {
	var pause time.Duration
	for ; failures > 0 && pause < limit; failures-- {
		pause = Backoff(pause, first, limit)
	}
	return pause
}
