package schema

import (
	"time"

	"ringside/internal/wait"
)

// DDL that passes no sidecar ends no token, so what cached results rest on is checked every CheckEvery, and when
// a poll tells of a change. A check that has to ask the shard, for want of polls, is made less often where it would
// keep a session busy for more than one part in restFactor.
const (
	CheckEvery   = 4 * time.Second
	longestRest  = 10 * time.Second
	restFactor   = 100
	longestCheck = 30 * time.Second
	// Each DDL calls for a check besides. After checkBurst of those, they get one part in busyFactor of the time.
	checkBurst = 3 * time.Second
	busyFactor = 10
)

// Freshness says for how long what a shard has said may be used. The zero value has expired.
type Freshness struct {
	asked    time.Time
	interval time.Duration
}

// FreshnessOf is that of a check which began at asked. rest is the interval that it would have on an idle shard.
//
// An overloaded shard needs the cache most. So a slow check counts for long enough that the next can be as slow.
func FreshnessOf(asked, now time.Time, rest time.Duration) Freshness {
	return Freshness{asked, min(max(rest, 2*now.Sub(asked)), longestCheck)}
}

// Due reports whether it is time for the next check.
func (f Freshness) Due(now time.Time) bool { return wait.Age(f.asked, now) >= f.interval }

// Valid reports whether the answer may still be used.
func (f Freshness) Valid(now time.Time) bool { return wait.Age(f.asked, now) < f.interval*3/2 }

// RestAfter returns the interval that follows a check which has found no change.
func RestAfter(took time.Duration) time.Duration {
	return min(max(restFactor*took, CheckEvery), longestRest)
}

// EarlyChecks bounds the checks that are made before they are due.
type EarlyChecks struct {
	rested time.Time // when rest will have made up for those so far
}

// Allowed reports whether one more may begin.
func (e *EarlyChecks) Allowed(now time.Time) bool { return e.rested.Sub(now) < busyFactor*checkBurst }

// Count takes one that has ended.
func (e *EarlyChecks) Count(now time.Time, took time.Duration) {
	e.rested = now.Add(min(max(e.rested.Sub(now), 0), busyFactor*checkBurst) + busyFactor*min(took, checkBurst))
}
