package pgpool

import "time"

// A server's budget is the number of sessions that all sidecars together may have there. It is divided into slots, for
// sessions that can be used, and connect permits, for sessions that are being opened and have no slot yet.

// ConnectPermits is how many sessions of a budget are reserved for those that are being opened.
func ConnectPermits(budget int) int {
	if budget < 2 {
		return 0
	}
	return min(max(budget/16, 1), 8)
}

// Slots is how many sessions of a budget can be used at a time.
func Slots(budget int) int { return max(budget-ConnectPermits(budget), 1) }

// Share is how many sessions each of the sidecars should aim at. With more sidecars than slots they take turns, and the
// result is the negative shortfall: -3 if three of them have no session at any time.
func Share(budget, sidecars int) int {
	slots := Slots(budget)
	if sidecars > slots {
		return slots - sidecars
	}
	return slots / max(sidecars, 1)
}

const (
	// A sidecar keeps its last session for at least shortHold while sidecars take turns, and for fairHold while there
	// should be enough slots for all.
	shortHold = time.Second
	fairHold  = 3 * time.Second

	// yieldsPerRound is roughly how many sessions within their shares all sidecars together give up while each of them
	// checks once for a starving sidecar; more if the shortfall is larger. They all see the same starving sidecar. If
	// each yielded, each would soon reopen a session, at the cost of a server process, and yield again.
	yieldsPerRound = 2
)

// shouldYield decides whether a sidecar gives up a session for a starving one, which has none. held counts its
// sessions, heldFor is how long it has had at least one, share is the result of Share, and random lies in [0, 1).
func shouldYield(held, share, slots int, heldFor time.Duration, random float64) bool {
	switch {
	case held == 0:
		return false
	case held > max(share, 1):
		return true
	}
	minHold := fairHold
	if share < 1 {
		minHold = shortHold
	}
	chosen := random*float64(slots) < float64(max(yieldsPerRound, -share)*held)
	return chosen && (held > 1 || heldFor >= minHold)
}
