package proxy

import (
	"errors"
	"fmt"

	"ringside/internal/evloop"
	"ringside/resp"
	"ringside/ring"
)

// session is what a connection has that goes beyond one request and its reply: a transaction, watched keys, a command that waits for
// data, subscriptions, tracking. Most clients never have one, and all that it costs them is to look whether they have.
type session struct {
	// blocked: the client waits for data, at this place, by this call. That may last, and is called off when the client leaves or the ring changes.
	blocked    bool
	place      place
	call       *ownCall
	unblocking bool // a cache server has been asked to end the wait, and has not answered
	unblocked  bool // the wait that it was asked to end has ended so, meanwhile

	tx    *transaction // between MULTI and EXEC
	watch *watch       // between WATCH and EXEC
	own   *upstream    // this client's own connection; see ownOf
	idle  *evloop.Timer
	subs  subscriptions

	tracking *tracking    // nil while CLIENT TRACKING is off
	arrays   []replyArray // that are not complete, oldest first
}

// place is where the plain keys of a unit lived, and in which process.
type place struct {
	unit
	name, addr, runID string
}

// needSession returns the client's session, a new one if it has none yet.
func (cl *client) needSession() *session {
	if cl.session == nil {
		cl.session = &session{}
	}
	return cl.session
}

// inMulti reports whether a transaction is being queued.
func (cl *client) inMulti() bool { return cl.session != nil && cl.session.tx != nil }

// isSubscribed reports whether the client listens to anything.
func (cl *client) isSubscribed() bool { return cl.session != nil && cl.session.subs.count() > 0 }

// onlyListens reports whether the client is subscribed and speaks RESP2, in which it can do little else then.
func (cl *client) onlyListens() bool { return cl.proto == 2 && cl.isSubscribed() }

// isBlocked reports whether the client waits for data. Its input is read on, and kept, so that its leaving is noticed.
func (cl *client) isBlocked() bool { return cl.session != nil && cl.session.blocked }

// inSession begins a request of a client that has a session.
func (w *worker) inSession(cl *client, c *command, cmd resp.Command) bool {
	if len(cl.session.subs.owed.queue) > 0 && !c.subscribes {
		return false // it runs when the servers know of the client's subscriptions
	}
	if cl.onlyListens() {
		return w.hub.subscribed(cl, c, cmd)
	}
	if cl.session.tx != nil && c.inMulti != multiImmediate {
		return w.multi.queue(cl, c, cmd)
	}
	if t := cl.session.tracking; t != nil {
		return w.tracker.run(t, c, cmd)
	}
	return c.handlerIn(cl.db)(w, cl, c, cmd)
}

// ownCall is the task of a request that goes by the client's own connection. The client's later commands, which may go by another, wait
// for its reply.
type ownCall struct {
	request *request
	// opens: it is a WATCH, and none came before it.
	opens bool
	// sent: the connection owes a reply to it.
	sent bool

	// Of a command that may wait for data:
	blocking  *command
	args      [][]byte
	unit      unit
	deadline  int64         // worker.now; 0: it waits without end
	begun     bool          // it has been sent at least once
	given     bool          // it has ended with an error, and request is not its own any more
	calledOff bool          // to be begun anew
	parting   *evloop.Timer // not nil: see passEOF
	unmarked  []byte        // the reply, if the server has refused the command's mark
}

// sendOwn sends a command by the client's own connection.
func (w *worker) sendOwn(cl *client, c *command, cmd resp.Command, u *upstream, t *ownCall) {
	t.request = w.begin(cl, c, t)
	cl.hold()
	t.sent = true
	u.sendCommand(t.request, 0, cmd.Args...)
}

// replied implements task.
func (t *ownCall) replied(w *worker, _ *upstream, _ int32, frame []byte) {
	t.sent = false
	if t.unmarked != nil && frame[0] != '-' {
		frame = t.unmarked
	}
	if frame[0] == '-' {
		if t.wasCalledOff(frame) {
			t.again(w)
			return
		}
		w.stats.passedErrors++
		t.failed()
	}
	t.parted(true)
	w.endHold(t.request.client)
	w.finish(t.request, frame)
}

// refused implements task.
func (t *ownCall) refused(w *worker, _ int32, err error) {
	t.sent = false
	if down, ok := errors.AsType[*CacheDownError](err); ok && t.blocking != nil && !down.Sent && errors.Is(err, errRingChanged) {
		t.again(w)
		return
	}
	t.failed()
	t.parted(false)
	w.endHold(t.request.client)
	for _, reason := range []error{errRingChanged, errClosing} {
		if errors.Is(err, reason) {
			err = reason // it is not the server's doing
		}
	}
	w.fail(t.request, err)
}

func (t *ownCall) failed() {
	if cl := t.request.client; t.opens && cl != nil && cl.session != nil {
		cl.session.watch = nil // nothing is watched
	}
}

// endHold lets the client's later commands begin: what they waited for has its reply.
func (w *worker) endHold(cl *client) {
	if cl == nil {
		return
	}
	if s := cl.session; s != nil {
		s.blocked, s.call = false, nil
		if s.own != nil {
			s.own.grace = 0
		}
		s.restOwn(w)
	}
	cl.release()
}

// endSession drops all that belongs to the session: the client has left or sent RESET.
func (cl *client) endSession(reason error) {
	s := cl.session
	if s == nil {
		return
	}
	cl.endSubscriptions(s)
	cl.worker.tracker.turnOff(cl)
	cl.session = nil
	if s.idle != nil {
		s.idle.Stop()
	}
	if s.own != nil {
		s.own.end(reason)
	}
}

// placeOf returns the place that a route leads to. Unlike a route, a place can be compared across topologies.
func (w *worker) placeOf(to route) (place, error) {
	if to.server == ring.None {
		return place{}, w.noOwner()
	}
	c := &w.routes.topology.Caches[to.server]
	return place{unit: to.unit, name: c.Name, addr: c.Addr, runID: c.RunID}, nil
}

// stillAt reports whether a unit lives at a place now.
func (w *worker) stillAt(p place) bool {
	if _, whole := w.wholes.route(int(p.db)); p.whole && !whole {
		return false
	}
	to, _ := w.routeAgain(p.unit)
	now, err := w.placeOf(to)
	return err == nil && now == p
}

// keysMoved has the clients follow that have to do with vnodes which live elsewhere now: what is watched counts as changed, and what is waited
// for comes elsewhere.
func (w *worker) keysMoved() {
	w.tracker.keysMoved()
	for _, cl := range w.roster.clients {
		s := cl.session
		if s == nil {
			continue
		}
		if s.watch != nil && !w.stillAt(s.watch.place) {
			s.watch.moved = true
		}
		if s.blocked && !w.stillAt(s.place) {
			w.change.callOff(cl)
		}
	}
}

// ownOf returns the client's own connection to the server and database of a route, in the protocol that the client
// speaks. It is opened on first use, at most one for each client, and closed with the client, after a while without
// use, or when another server is wanted.
func (w *worker) ownOf(cl *client, to route) (*upstream, error) {
	s := cl.needSession()
	cl.affinity.note(w, to)
	c := &w.routes.topology.Caches[to.server]
	if u := s.own; u != nil {
		if u.name == c.Name && u.addr == c.Addr && u.proto == cl.proto && u.db == int(to.db) {
			return u, u.room()
		}
		s.own = nil
		if o := w.openings.waiting[cl]; o != nil {
			o.upstream = nil // what has waited for it waits for the next one
		}
		u.end(errNotNeeded)
	}
	limit := w.server.maxPrivates()
	if w.server.privates.Add(1) > int64(limit) {
		w.server.privates.Add(-1)
		w.stats.privatesRefused++
		return nil, fmt.Errorf("%w: this sidecar may have %d", errManyPrivate, limit)
	}
	s.own = w.wholes.takeSpare(to, cl.proto)
	s.own.owner = cl
	return s.own, s.own.room()
}

// restOwn has the client's own connection closed if it is not needed for a while.
func (s *session) restOwn(w *worker) {
	if s.own == nil {
		return
	}
	idle := w.server.cfg.PrivateIdle
	if s.idle != nil {
		s.idle.Reset(idle)
		return
	}
	s.idle = w.loop.AfterFunc(idle, func() {
		if u := s.own; u != nil && u.owes() == 0 && s.watch == nil && w.openings.waiting[u.owner] == nil {
			s.own = nil // the next command must not be sent to its end
			u.end(errNotNeeded)
		}
	})
}

// end closes a connection for good. What waits on it fails with the reason.
func (u *upstream) end(reason error) {
	if u.conn != nil {
		u.conn.Close(reason)
		return
	}
	u.lost(reason) // still resolving, or ended already
}

// ownLost is told that a client's own connection has ended.
func (w *worker) ownLost(u *upstream, err error) {
	w.server.privates.Add(-1)
	s := u.owner.session
	u.owner = nil
	if s == nil || s.own != u {
		return
	}
	s.own = nil
	if s.watch != nil {
		s.watch.lost = err
	}
}
