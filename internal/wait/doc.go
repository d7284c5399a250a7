// Package wait pauses between attempts, lets sidecars take turns, and measures how long a peer has kept this process
// waiting.
//
// Invariant: time in which this process did not run, because it was stopped, throttled or starved, is never counted
// against a peer.
package wait
