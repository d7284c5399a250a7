package proxy

import (
	"slices"
	"time"

	"ringside/sidecar/topology"
)

// This file keeps the feeds of a hub in line with its topics and with the topology.
//
// No message is lost in a planned change. A worker subscribes on a new server when it hears of the change, and says so
// by the names of its feeds once the server has confirmed (topology.Caller). The source does not hand over before.

// leaveAfter is how long a server that serves nothing any more is listened to: publishers may not know yet.
const leaveAfter = 5 * time.Second

// connect opens the feeds that the topics need. It does not wait out the pause after a failure, so that a subscription
// is not confirmed without a server that is back; only a server that is known to be away is left to its feed's timer.
func (h *hub) connect() {
	w := h.worker
	for _, i := range w.routes.serving {
		c := &w.routes.topology.Caches[i]
		for lane := range lanes {
			if len(h.wanted[lane]) == 0 {
				break
			}
			key := feedKey{c.Name, c.Addr, lane}
			f := h.feeds[key]
			switch {
			case f == nil:
				h.feeds[key] = newFeed(h, key)
			case f.live, f.away():
				continue
			}
			h.feeds[key].open()
		}
	}
}

// delivering returns the feed by which a server's messages come now, or nil.
func (h *hub) delivering(server string) *feed {
	for _, f := range h.feeds {
		if f.key.name == server && f.delivers() && f.up.ready {
			return f
		}
	}
	return nil
}

// barrier is a round trip on the feeds. When it is passed, the servers have executed the commands that were posted
// before it, and the messages that they had published by then have been delivered.
type barrier struct {
	missing int   // feeds that have neither answered nor failed
	reached bool  // messages come from at least one server
	err     error // of a server whose messages do not come, though the topology does not call it down
	downErr error // of a server that the topology calls down
	passed  func(*barrier)
}

// barrier calls passed when all feeds have answered or failed, perhaps at once. A server that is known to be away is
// waited for only if there is no other.
func (h *hub) barrier(passed func(*barrier)) *barrier {
	b := &barrier{missing: 1, passed: passed}
	others := false
	for _, f := range h.feeds {
		others = others || f.delivers() && f.live && !f.leaving && !f.away()
	}
	for _, f := range h.feeds {
		if f.leaving || !f.delivers() && f.settled() {
			continue
		}
		b.missing++
		if !f.live || others && f.away() {
			b.answered(f, f.failure())
			continue
		}
		f.ping(func(err error) { b.answered(f, err) })
	}
	b.pass()
	return b
}

func (b *barrier) answered(f *feed, err error) {
	switch {
	case !f.delivers():
	case err == nil:
		b.reached = true
	case !f.down():
		b.err = err
	default:
		b.downErr = err
	}
	b.pass()
}

// failure says why no server was reached.
func (b *barrier) failure() error {
	if b.err != nil {
		return b.err
	}
	return orNoServer(b.downErr)
}

func (b *barrier) pass() {
	if b.missing--; b.missing == 0 {
		b.passed(b)
	}
}

// sidecarBarrier is a barrier on the feeds of all loops, to one server.
func (h *hub) sidecarBarrier(server string, passed func()) {
	w := h.worker
	missing := len(w.server.workers)
	loopPassed := func(*barrier) {
		w.loop.Submit(func() {
			if missing--; missing == 0 {
				w.turn()
				passed()
			}
		})
	}
	for _, other := range w.server.workers {
		other.loop.Submit(func() { // false: the sidecar has stopped, and closed its clients
			other.turn()
			b := &barrier{missing: 1, passed: loopPassed}
			for _, f := range other.hub.feeds {
				if f.key.name == server && f.up.ready && (f.delivers() || !f.settled()) {
					b.missing++
					f.ping(func(error) { b.pass() })
				}
			}
			b.pass()
		})
	}
}

// departed is told that a subscriber has left in a way after which an application awaits no reply: by closing its
// connection, or by unsubscribing from everything. One Redis would not count it for the application's next PUBLISH.
func (h *hub) departed() {
	departures := &h.worker.server.departures
	departures.Add(1)
	h.barrier(func(*barrier) { departures.Add(-1) })
}

// afterDepartures is caughtUp for a command that counts subscribers by u: it waits, once, if a departure is under way.
// The rest of a pipeline does not, so that subscribers that come and go cost it little.
func (h *hub) afterDepartures(cl *client, u *upstream) bool {
	if cl.session == nil || cl.session.subs.catchUp == nil {
		if cl.owed > 0 || h.worker.server.departures.Load() == 0 {
			return true
		}
		b := &barrier{missing: 1, passed: cl.resume}
		cl.needSession().subs.catchUp = b
		h.sidecarBarrier(u.name, b.pass)
	}
	return h.caughtUp(cl)
}

// ringChanged follows a new topology, or a step of a hand-over.
func (h *hub) ringChanged() {
	w := h.worker
	for _, f := range h.feeds {
		if f.up.moved() {
			f.close(errMoved)
			continue
		}
		serves := slices.ContainsFunc(w.routes.serving, func(i uint16) bool {
			c := &w.routes.topology.Caches[i]
			return c.Name == f.key.name && c.Addr == f.key.addr
		})
		if !serves && !f.leaving {
			f.after(leaveAfter)
		}
		f.leaving = !serves
		switch {
		case f.live && f.delivers():
			// The messages that are under way were published before the change.
			now := w.change.ownership()
			f.ping(func(error) { f.owners.advance(now) })
		case !f.live && serves && !f.down():
			f.after(0) // the server may be back
		}
	}
	h.connect()
}

// nameFeeds tells the servers, once all have confirmed the topics, that the worker listens by its topology. The gate
// calls it again until that is done.
func (h *hub) nameFeeds() {
	epoch := h.worker.epoch()
	if h.epoch == epoch || h.naming {
		return
	}
	h.naming = true
	h.barrier(func(b *barrier) {
		h.naming = false
		if b.err != nil && h.worker.change.gate != nil && len(h.wanted[0]) > 0 {
			return
		}
		h.epoch = epoch
		for _, f := range h.feeds {
			f.up.rename()
		}
		h.nameFeeds() // the worker may have a later topology by now
	})
}

// callerAt is what a feed says of itself. It sends no keys, so it holds up no hand-over that it has heard of.
func (h *hub) callerAt(server string) topology.Caller {
	c := topology.Caller{Sidecar: h.worker.server.cfg.Name, Epoch: h.epoch}
	for _, one := range h.worker.routes.topology.Handovers {
		if one.From == server && one.Since <= h.epoch {
			c.Held = append(c.Held, one.Since)
		}
	}
	slices.Sort(c.Held)
	return c
}
