package nearcache

import "time"

// Lease says how long the copies from one tracking connection may be served. The server sends replies and
// invalidations in one order, so a reply to a request that was sent at t follows every invalidation from before t. A
// writer acknowledges one lease after its invalidation. So a read that begins before t + lease misses no acknowledged
// write.
//
// The zero value covers nothing, and is due.
type Lease struct {
	asked, confirmed     time.Duration // when the last request was sent, and the last one that has been answered
	wasAsked, isAnswered bool
}

// Asked notes a request. at must not be later than its sending.
func (l *Lease) Asked(at time.Duration) { l.asked, l.wasAsked = at, true }

// Answered notes the reply to a request, with the time that Asked was given.
func (l *Lease) Answered(askedAt time.Duration) { l.confirmed, l.isAnswered = askedAt, true }

// Covers reports whether a read may be served that began no later than at. The reader gives up a tenth of the lease,
// because its clock may run slower than the writer's: chrony slews a clock by up to 8.3 %.
func (l *Lease) Covers(at, lease time.Duration) bool {
	return l.isAnswered && at-l.confirmed < lease-lease/10
}

// Due reports whether a read at the time now calls for a renewal. If it does not, the answer to the last request covers
// that read. So a connection carries at most two renewals per lease, and none without reads.
func (l *Lease) Due(now, lease time.Duration) bool { return !l.wasAsked || now-l.asked >= lease/2 }
