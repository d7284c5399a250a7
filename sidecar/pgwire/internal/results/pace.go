package results

import "time"

// What passes no sidecar ends no token, so snapshots and profiles that are in use are checked every checkEvery. That is
// less often where it would keep a session busy for more than one part in restFactor.
const (
	checkEvery   = 4 * time.Second
	longestRest  = 10 * time.Second
	restFactor   = 100
	longestCheck = 30 * time.Second
	// Each DDL calls for a check besides. After checkBurst of those, they get one part in busyFactor of the time.
	checkBurst = 3 * time.Second
	busyFactor = 10
)

// freshness says for how long what a shard has said may be used. The zero value has expired.
type freshness struct {
	asked    time.Time
	interval time.Duration
}

// freshnessOf is that of a check which began at asked. rest is the interval that it would have on an idle shard.
//
// An overloaded shard needs the cache most. So a slow check counts for long enough that the next can be as slow.
func freshnessOf(asked, now time.Time, rest time.Duration) freshness {
	return freshness{asked, min(max(rest, 2*now.Sub(asked)), longestCheck)}
}

func (f freshness) due(now time.Time) bool   { return now.Sub(f.asked) >= f.interval }
func (f freshness) valid(now time.Time) bool { return now.Sub(f.asked) < f.interval*3/2 }

// restAfter returns the interval that follows a check which has found no change.
func restAfter(took time.Duration) time.Duration {
	return min(max(restFactor*took, checkEvery), longestRest)
}

// earlyChecks bounds the checks that are made before they are due.
type earlyChecks struct {
	rested time.Time // when rest will have made up for those so far
}

func (e *earlyChecks) allowed(now time.Time) bool { return e.rested.Sub(now) < busyFactor*checkBurst }

func (e *earlyChecks) count(now time.Time, took time.Duration) {
	e.rested = now.Add(min(max(e.rested.Sub(now), 0), busyFactor*checkBurst) + busyFactor*min(took, checkBurst))
}
