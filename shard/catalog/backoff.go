package catalog

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"ringside/internal/wait"
)

const (
	// The pause between two attempts to get a ticket of one door lies between these, before jitter.
	firstPause = 10 * time.Millisecond
	lastPause  = 2 * time.Second
	// crowdedPause is doubled for the shortest pause of a sidecar that opens a session for each attempt.
	crowdedPause = 100 * time.Millisecond
	// keptPause is the longest pause of a sidecar that keeps its session. Those are few, and sidecars that take turns
	// at a shard need a permit for most requests.
	keptPause = 40 * time.Millisecond
	// forgetAfter is how long after a pause has ended the next refusal counts as the first.
	forgetAfter = 2 * lastPause
)

// backoff spaces the attempts at one door. It outlives a call of Enter, whose callers give up after a second and come
// again at once: a thousand waiting sidecars must not keep the catalog from its work.
type backoff struct {
	pause time.Duration
	until time.Time
}

// after returns the state after an attempt. random lies in [0, 1). A success only halves the pause: otherwise the
// sidecar that has just had its turn would ask far more often than those that wait for theirs.
func (b backoff) after(success bool, now time.Time, random float64) backoff {
	if now.Sub(b.until) > forgetAfter {
		b.pause = 0
	}
	if success {
		return backoff{pause: b.pause / 2, until: now}
	}
	pause := wait.Backoff(b.pause, firstPause, lastPause)
	return backoff{pause: pause, until: now.Add(time.Duration(float64(pause) * (0.5 + random)))}
}

// backoffs holds the backoff of each door by its name.
type backoffs struct {
	mu sync.Mutex
	of map[string]backoff
}

func (s *backoffs) note(door string, success, crowded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.of == nil {
		s.of = map[string]backoff{}
	}
	b, now := s.of[door], time.Now()
	if crowded && (b.pause < crowdedPause || now.Sub(b.until) > forgetAfter) {
		b = backoff{pause: crowdedPause, until: now}
	} else if !crowded {
		b.pause = min(b.pause, keptPause/2)
	}
	s.of[door] = b.after(success, now, rand.Float64())
}

// await returns when the next attempt is due, or with the error of ctx.
func (s *backoffs) await(ctx context.Context, door string) error {
	s.mu.Lock()
	left := time.Until(s.of[door].until)
	s.mu.Unlock()
	if left <= 0 {
		return nil
	}
	return wait.Sleep(ctx, left)
}
