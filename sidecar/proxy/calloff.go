package proxy

import (
	"bytes"
	"strconv"
	"time"

	"ringside/resp"
)

// A command that waits for data on a server that hands keys over is called off and begun anew, where its keys are by then: as long as it
// waits the server hears nothing else by its connection, not even that the worker has heard of the hand-over. Only the server can call it
// off without losing what it may be about to give: it is asked to unblock the connection with an error, and what comes first counts.

// callOff calls off what a client waits for. Where the server cannot be asked to, whatever the command has got is lost with its connection.
func (rc *ringChange) callOff(cl *client) {
	t, u := cl.session.call, cl.session.own
	switch {
	case !t.sent, t.calledOff: // it is to be begun anew as it is
	case !u.ready, !rc.awaitsNames(u.name):
		u.end(errRingChanged)
	default:
		t.calledOff = true
		rc.callingOff[cl] = true
		rc.unblock(cl)
	}
}

// dismiss ends the wait of a client of a sidecar that stops. The server may have popped an element whose reply is on
// its way, so the connection stays open until the server has answered the command, with data or as unblocked.
func (rc *ringChange) dismiss(cl *client) {
	t := cl.session.call
	if !t.sent || !cl.session.own.ready {
		t.hangUp()
		return
	}
	t.calledOff = true
	rc.unblock(cl) // each look of Drain asks again
}

// hangUp closes the client's connection without a reply, as a Redis server that shuts down does. Libraries reconnect
// then, whereas an error reply ends a worker of Celery or RQ.
func (t *ownCall) hangUp() {
	t.request.client.conn.CloseAfterFlush(linger)
	t.end(errClosing)
}

// unblock asks the server to end the wait of a client that is being called off. It is asked again when it says that the client does not wait:
// the command may not have come to it yet.
func (rc *ringChange) unblock(cl *client) {
	s := cl.session
	if s == nil || s.call == nil || !s.call.sent || !s.call.calledOff {
		delete(rc.callingOff, cl)
		return
	}
	if s.unblocking {
		return
	}
	if u, err := rc.worker.upstreamOf(s.own.name, s.own.proto); err == nil {
		s.unblocking, s.unblocked = true, false
		u.sendCommand(errand(&unblocking{s}), 0, []byte("CLIENT"), []byte("UNBLOCK"), strconv.AppendInt(nil, s.own.clientID, 10), []byte("ERROR"))
	}
}

// unblocking is the question of unblock.
type unblocking struct{ session *session }

// replied implements task.
func (t *unblocking) replied(_ *worker, _ *upstream, _ int32, frame []byte) {
	s := t.session
	s.unblocking = false
	if call := s.call; frame[0] == '-' && call != nil && call.request.client != nil && call.request.client.leaving {
		call.hangUp() // the server forbids CLIENT UNBLOCK
		return
	}
	if n, _ := resp.IntOf(frame); n == 1 && !s.unblocked && s.call != nil {
		s.call.calledOff = true // it may be another one by now, which the server has unblocked then
	}
}

// refused implements task.
func (t *unblocking) refused(*worker, int32, error) { t.session.unblocking = false }

// wasCalledOff reports whether an error says that the command was called off here, rather than by a client.
func (t *ownCall) wasCalledOff(frame []byte) bool {
	cl := t.request.client
	if t.blocking == nil || cl == nil || !t.calledOff && !cl.session.unblocking || !bytes.HasPrefix(frame, []byte("-UNBLOCKED")) {
		return false
	}
	cl.session.unblocked = true
	return true
}

// again begins a command anew that has got nothing yet, wherever its keys are now, for the rest of its time.
func (t *ownCall) again(w *worker) {
	cl := t.request.client
	if cl == nil {
		w.finish(t.request, nil) // nobody waits for it any more
		return
	}
	if t.parting != nil {
		t.parted(false)
		t.give(w, errClientLeft)
		return
	}
	if cl.leaving {
		t.hangUp()
		return
	}
	t.calledOff = false
	delete(w.change.callingOff, cl)
	u, err := t.reroute(w, cl)
	switch {
	case err != nil:
		t.give(w, err)
	case u != nil:
		args := t.remaining(w.now)
		u.grace = t.blocking.patience(args)
		t.sent, t.begun = true, true
		t.sendMark(u)
		u.sendCommand(t.request, 0, args...)
	}
}

// reroute returns the connection by which to go on; nil without an error: it waits at the gate.
func (t *ownCall) reroute(w *worker, cl *client) (*upstream, error) {
	if t.wouldSkip() {
		return nil, errRingChanged
	}
	to, err := w.routeAgain(t.unit)
	if err != nil {
		return nil, err
	}
	if ok, err := t.admit(w.change.gate, cl); !ok {
		return nil, err
	}
	p, err := w.placeOf(to)
	if err != nil {
		return nil, err
	}
	cl.session.place = p
	return w.ownOf(cl, to)
}

// admit is gate.admit for a command that is begun anew. g may be nil.
func (t *ownCall) admit(g *gate, cl *client) (bool, error) {
	switch {
	case g == nil:
		return true, nil
	case t.unit.whole:
		return g.admitWhole(cl, int(t.unit.db), t)
	}
	g.keys = g.keys[:0]
	g.commandKeys(t.blocking.info, t.args)
	return g.admitKeys(cl, g.keys, t)
}

// wouldSkip reports whether a command that a server has had still has a $: begun anew it could miss entries.
func (t *ownCall) wouldSkip() bool { return t.begun && t.blocking.fromNow && hasFromNow(t.args) }

// remaining returns the command for the time that is left of it.
func (t *ownCall) remaining(now int64) [][]byte {
	if t.deadline == 0 {
		return t.args
	}
	at, unit := t.blocking.timeout(t.args)
	left := max(time.Duration(t.deadline-now), time.Millisecond)
	args := append([][]byte(nil), t.args...)
	if unit == time.Millisecond {
		args[at] = strconv.AppendInt(nil, left.Milliseconds(), 10)
	} else {
		args[at] = strconv.AppendFloat(nil, left.Seconds(), 'f', 3, 64)
	}
	return args
}

// give ends the command with an error.
func (t *ownCall) give(w *worker, err error) {
	t.given = true
	w.endHold(t.request.client)
	w.fail(t.request, err)
}

// end ends the wait of a client, for a reason.
func (t *ownCall) end(reason error) {
	cl := t.request.client
	if t.sent {
		cl.session.own.end(reason)
		return
	}
	cl.worker.forgetHold(cl)
	t.give(cl.worker, reason)
}
