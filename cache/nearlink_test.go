//go:build !race

package cache

// The part of the models that is the near cache: one event loop's tracking connection to one cache server, its copy of
// one key, and its lease. Links change nothing that others see, so a search needs only one link at a time.
//
// Time is in the order of things. A wait of one lease marks the requests that were sent before it began, and when it
// ends, the leases that they have given or will give are over. No other lease ever ends, and a near read is possible
// in every state, so the model serves from memory at least as often as a sidecar does.

// linkRules are the rules of a reader that can be left out.
type linkRules struct {
	expires  bool // a copy is served only within the lease
	fromSend bool // the lease counts from the request, not from its reply
	flushes  bool // the end of the connection drops the copy
	drops    bool // so does a push
}

var everyLinkRule = linkRules{expires: true, fromSend: true, flushes: true, drops: true}

// The requests on a link, of which one is under way at a time.
const (
	noRequest = iota
	pingSent
	fetchSent
	replySent
)

// nearCopy is a version plus one, or 0 for none.
type nearCopy uint8

func copyOf(e modelEntry) nearCopy {
	if e.is != value {
		return 0
	}
	return nearCopy(e.arg%claimedBy + 1)
}

// nearLease is what a request gives once it is answered.
type nearLease struct {
	valid  bool
	before uint8 // the waits that began after the request was sent, a set
}

type nearLink struct {
	copy    nearCopy
	lease   nearLease
	request uint8
	gives   nearLease // of the request
	brings  nearCopy  // of its reply
	tracked bool      // the server will push the next change of the key
	// A push is on its way, ahead of the reply or behind it. Without a reply it is ahead.
	pushAhead, pushBehind bool
	ended                 bool // by the server or the network, and the loop has not noticed yet
}

// changed is what the server does when the key is written, deleted, evicted or expired.
func (l *nearLink) changed() {
	switch {
	case !l.tracked:
	case l.request == replySent:
		l.tracked, l.pushBehind = false, true
	default:
		l.tracked, l.pushAhead = false, true
	}
}

// end closes the server's side. What it has sent may still arrive.
func (l *nearLink) end() { l.ended, l.tracked = true, false }

// beginWait begins the wait of actor k, or begins it again.
func (l *nearLink) beginWait(k int) {
	for _, lease := range []*nearLease{&l.lease, &l.gives} {
		if lease.valid {
			lease.before |= 1 << k
		}
	}
}

// endWait is one lease after beginWait.
func (l *nearLink) endWait(k int) {
	for _, lease := range []*nearLease{&l.lease, &l.gives} {
		if lease.before&(1<<k) != 0 {
			*lease = nearLease{}
		}
	}
}

// stale reports whether a read that arrives now gets a version from memory that is older than acked.
func (r linkRules) stale(l nearLink, acked uint8) bool {
	return l.copy != 0 && uint8(l.copy-1) < acked && (l.lease.valid || !r.expires)
}

// steps calls next with every state of the link that may come right after l. The server has the entry e. The loop
// sends requests only if it uses the link, and an ended link is replaced only if it connects.
func (r linkRules) steps(l nearLink, e modelEntry, uses, connects bool, next func(nearLink)) {
	step := func(change func(n *nearLink)) {
		n := l
		change(&n)
		next(n)
	}
	switch {
	case l.request == noRequest && uses && l.copy == 0:
		step(func(n *nearLink) { n.request, n.gives = fetchSent, nearLease{valid: true} })
	case l.request == noRequest && uses:
		step(func(n *nearLink) { n.request, n.gives = pingSent, nearLease{valid: true} })
	case l.request == pingSent && !l.ended:
		step(func(n *nearLink) { n.request = replySent })
	case l.request == fetchSent && !l.ended:
		// A loop also discards what a fetch brings after a push. That only makes for fewer copies.
		step(func(n *nearLink) { n.request, n.brings, n.tracked = replySent, copyOf(e), true })
	case l.request == replySent && !l.pushAhead:
		step(r.receive)
	}
	if l.pushAhead {
		step(func(n *nearLink) {
			if n.pushAhead = false; r.drops {
				n.copy = 0
			}
		})
	}
	switch {
	case !l.ended:
		step((*nearLink).end)
	case connects && r.flushes:
		next(nearLink{})
	case connects:
		next(nearLink{copy: l.copy})
	}
}

// promptSteps is steps for the large spaces, which that would make some hundred times larger. The link never ends, a
// request is answered at once, and a push arrives only with the next reply. That is the worst case for a reader that
// keeps its rules: its lease begins as late as can be, and its copy stays as long.
func (r linkRules) promptSteps(l nearLink, e modelEntry, uses bool, next func(nearLink)) {
	if !uses {
		return
	}
	if l.lease = (nearLease{valid: true}); l.pushAhead {
		l.copy, l.pushAhead = 0, false
	}
	next(l)
	if l.copy == 0 && e.is == value {
		l.copy, l.tracked = copyOf(e), true
		next(l)
	}
}

// receive is the arrival of a reply.
func (r linkRules) receive(l *nearLink) {
	if l.lease = l.gives; !r.fromSend {
		l.lease = nearLease{valid: true}
	}
	if l.brings != 0 {
		l.copy = l.brings
	}
	l.request, l.gives, l.brings = noRequest, nearLease{}, 0
	l.pushAhead, l.pushBehind = l.pushBehind, false
}
