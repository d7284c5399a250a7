package proxy

import (
	"time"

	"ringside/cache"
	"ringside/resp"
)

// notice is one invalidation message.
type notice struct {
	keys []string // nil: all keys
	// ofReply: it is about a reply that the client is owed, so it waits even for a blocking command.
	ofReply bool
}

// maxNotices is how many notices for a redirect wait behind one reply. A flush takes the place of more.
const maxNotices = 4096

// notify sends a notice to the client or its redirect.
func (t *tracking) notify(n notice) {
	switch call := &t.client.worker.tracker.call; {
	case t.starting:
	case call.by == t:
		call.notices = append(call.notices, n)
	default:
		t.post([]notice{n})
	}
}

// post sends notices behind the replies that the client is owed. A redirect waits for them too, so that the order on
// the two connections is the one that Redis gives.
func (t *tracking) post(notices []notice) {
	cl := t.client
	for _, n := range notices {
		switch {
		case t.redirect == 0:
			if cl.proto == 3 {
				cl.push(appendNotice(nil, 3, n), n.ofReply)
			}
		case cl.owed == 0 || cl.isBlocked() && !n.ofReply:
			t.forward([]notice{n})
		default:
			cl.holdNotice(n)
		}
	}
}

// holdNotice has a notice forwarded when the replies that are owed now have been written.
func (cl *client) holdNotice(n notice) {
	r := cl.tail
	if r.kind != kindNotices {
		r = cl.worker.newRequest(cl, cl.worker.stats.other, kindNotices)
		r.done = true
	}
	if r.notices = append(r.notices, n); len(r.notices) > maxNotices {
		r.notices = []notice{{}}
	}
}

// releaseNotices sends notices that were held, by the options that the client has by now.
func (cl *client) releaseNotices(notices []notice) {
	switch t := cl.tracking(); {
	case t == nil:
	case t.redirect == 0:
		t.post(notices)
	default:
		t.forward(notices)
	}
}

// forward sends notices to the client of the redirect, on that one's loop.
func (t *tracking) forward(notices []notice) {
	id, target := t.redirect, t.target
	target.later(func() {
		to := target.roster.listening(id)
		for _, n := range notices {
			switch {
			case to == nil:
				t.client.worker.later(func() { t.redirectBroken(id) })
			case to.proto == 3 || to.isSubscribed():
				to.push(appendNotice(nil, to.proto, n), false)
			}
		}
	})
}

// redirectBroken tells the client that a notice found the client of this id gone.
func (t *tracking) redirectBroken(id int64) {
	cl := t.client
	if cl.tracking() != t {
		return
	}
	if t.redirect != id {
		cl.worker.tracker.flush(t) // it has another redirect by now, which must not miss the notice
		return
	}
	t.broken = true
	if cl.proto == 3 {
		cl.push(resp.AppendInt(resp.AppendBulk(resp.AppendPush(nil, 3, 2), "tracking-redir-broken"), id), false)
	}
}

// appendNotice appends a notice as a push of RESP3, or as a message of RESP2.
func appendNotice(dst []byte, proto int, n notice) []byte {
	if proto == 3 {
		dst = resp.AppendBulk(resp.AppendPush(dst, 3, 2), "invalidate")
	} else {
		dst = resp.AppendBulk(resp.AppendBulk(resp.AppendArray(dst, 3), "message"), cache.TrackingChannel)
	}
	if n.keys == nil {
		return resp.AppendNull(dst, proto)
	}
	return appendBulks(resp.AppendArray(dst, len(n.keys)), n.keys)
}

// blockedGrace is how long a push waits for the reply to a blocking command. The write that ends the wait often causes
// the push too, and Redis sends the reply first.
const blockedGrace = 20 * time.Millisecond

// push writes a frame behind the replies that the client is owed. Unless it is ofReply, it overtakes the reply to a
// blocking command, which may never come.
func (cl *client) push(frame []byte, ofReply bool) {
	w := cl.worker
	switch {
	case cl.owed == 0 || cl.wantsNoReply():
		cl.aloud(func() { cl.conn.Write(frame) })
	case cl.isBlocked() && !ofReply:
		w.loop.AfterFunc(blockedGrace, func() {
			if cl.isBlocked() {
				cl.aloud(func() { cl.conn.Write(frame) })
				cl.checkOutput()
			} else if !cl.conn.Closed() && (cl.proto == 3) == (frame[0] == '>') {
				cl.push(frame, false)
			}
		})
	default:
		if !cl.tail.done {
			w.newRequest(cl, w.stats.other, kindAway).done = true
		}
		cl.tail.reply = append(cl.tail.reply, frame...)
		cl.held += len(frame)
	}
	cl.checkOutput()
}
