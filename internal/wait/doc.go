// Package wait pauses between attempts, lets sidecars take turns, and measures the age of a lease and how long a peer
// has kept this process waiting.
//
// Invariant: time in which this process did not run, because it was stopped, throttled or starved, is never counted
// against a peer. All time counts against a lease, also that in which the machine was suspended.
package wait
