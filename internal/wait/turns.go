package wait

import (
	"context"
	"time"
)

// Pollers is how many sidecars, the first by rank, poll a server on behalf of all. One is enough; the others cover the
// time in which a dead sidecar still has its rank.
const Pollers = 3

// Turns orders the sidecars for work that any one of them can do. Each waits longer than the one before it, so it
// usually finds the work done, and takes over without an election if those before it have died.
//
// A rank is a sidecar's position among the live ones, from 0. Sidecars can disagree on their ranks, so the work must
// be safe when two do it at once.
type Turns struct {
	First  time.Duration // the delay of rank 0
	Step   time.Duration // added for each further rank
	Factor int           // if above 1, multiplies First for each further rank; it needs a Limit
	Limit  time.Duration // the longest delay; 0: none
}

// Delay returns how long the sidecar of a rank waits: before work that has become due, or between two polls.
func (t Turns) Delay(rank int) time.Duration {
	delay := t.First
	for i := 0; i < rank && t.Factor > 1 && delay < t.Limit; i++ {
		delay *= time.Duration(t.Factor)
	}
	delay += t.Step * time.Duration(rank)
	if t.Limit > 0 {
		return min(delay, t.Limit)
	}
	return delay
}

// Wait sleeps for the rank's delay, or until ctx ends.
func (t Turns) Wait(ctx context.Context, rank int) { _ = Sleep(ctx, t.Delay(rank)) }

// Reached reports whether a rank's turn has come for work that has been due for so long. A negative rank has no turn.
func (t Turns) Reached(rank int, dueFor time.Duration) bool {
	return rank >= 0 && dueFor >= t.Delay(rank)
}
