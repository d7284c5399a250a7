package proxy

import (
	"errors"
	"math"
	"time"
)

// stall is the wait for a keep server that is silent beyond Config.ReplyTimeout: it runs a script, or stands still. No
// other server could answer for its plain keys, and it will run the commands that it has been sent:
//
//  1. A client sends INCR, and the server is busy for 4 s.
//  2. After 3 s the sidecar gives an error or closes the connection, and the client sends INCR again.
//  3. The server runs both.
//
// So the commands of a client that has used only this server wait, as they would on the server itself, until the
// connection breaks, the topology names another process, or all such clients have left. The connection is shared, and
// everyone else fares as if it had been closed: rows go to their shards, and other commands fail.
type stall struct {
	heard   int64 // upstream.heard when it began
	probeAt int64 // worker.now from which to try a new connection
	endAt   int64 // worker.now from which the connection counts as broken
}

// stallLook is how often a stall is looked at. Rows use the server again that soon after its next reply.
const stallLook = 100 * time.Millisecond

// mayStall reports whether commands on plain keys wait for this connection however long its server is silent.
func (u *upstream) mayStall() bool {
	cfg, t := &u.worker.server.cfg, u.worker.routes.topology
	if !cfg.AutoUnreachable || cfg.CloseUnreachable || u.bare || u.conn == nil || u.dialing || u.behind != nil {
		return false
	}
	i := t.CacheIndex(u.name)
	return i >= 0 && (u.db != 0 || t.KeepsPlainKeys(&t.Caches[i])) // any server keeps its whole databases
}

// stalls reports whether a connection whose reply is overdue stays open.
func (u *upstream) stalls() bool {
	w := u.worker
	if !u.mayStall() || !u.isAwaited() {
		return false
	}
	if u.stall == nil {
		w.server.log.Warn("cache server is silent: clients that use no other one wait", "server", u.name, "addr", u.addr)
		u.stall = &stall{heard: u.heard, probeAt: w.now + int64(w.waits.probe), endAt: math.MaxInt64}
		u.doubted = true
	}
	if w.now >= u.stall.probeAt {
		u.stall.probe(u)
	}
	return w.now < u.stall.endAt
}

// turnsAway reports whether the server is known to be silent, and the client does not wait for it. Its command is
// then not sent, so that it neither runs late nor fills the queue of those who wait.
func (u *upstream) turnsAway(cl *client) bool {
	return u.stall != nil && u.stall.heard == u.heard && !cl.affinity.isOnlyTo(u)
}

// silence is the error of a command that was not sent because the server is silent.
func (u *upstream) silence() error { return &CacheDownError{Server: u.name, Err: errReplyTimeout} }

// isAwaited reports whether a client that has used only this server waits for the connection, with a command that no
// shard can answer. It first brings the affinities of the waiting clients up to date.
func (u *upstream) isAwaited() bool {
	waiting := map[*client]bool{}
	for _, q := range []*callQueue{&u.calls, &u.waiting} {
		for c := range q.all() {
			if u.keeps(c) {
				waiting[c.request.client] = true
			}
		}
	}
	for cl := range u.worker.openings.clientsOf(u) {
		waiting[cl] = true
	}
	awaited := false
	buf := make([]byte, readAhead)
	for cl := range waiting {
		cl.noteUnread(buf)
		awaited = awaited || cl.affinity.isOnlyTo(u)
	}
	return awaited
}

// keeps reports whether a call waits for the server however long it is silent.
func (u *upstream) keeps(c *call) bool {
	r := c.request
	return r != nil && r.client != nil && !c.readsOnlyRows() && r.client.affinity.isOnlyTo(u)
}

func (c *call) readsOnlyRows() bool {
	r := c.request
	return r.kind == kindRow || r.kind == kindJoin && r.join.kind == joinValues && !r.join.holdsPlain(c.part)
}

// releaseOthers fails the calls, and the waits for the handshake, of all but the clients that wait for the server. The
// calls keep their places in the queue, so the replies that may still come are dropped.
func (u *upstream) releaseOthers() {
	if u.owner != nil {
		return
	}
	w := u.worker
	var released callQueue
	for _, q := range []*callQueue{&u.calls, &u.waiting} {
		for c := range q.all() {
			// The kept read that an arming precedes relies on its reply.
			if c.request == nil || c.request == w.tracker.arming || u.keeps(c) {
				continue
			}
			switch begun := q == &u.calls && c == q.front(); {
			case begun && u.relayLeft > 0:
				u.abandonRelay()
			case begun && u.gathering:
				released.push(*c)
				u.abandonGather()
			default:
				released.push(*c)
				c.request, c.part = nil, stepNone
			}
		}
	}
	u.fail(&released, errReplyTimeout, true)
	for cl := range w.openings.clientsOf(u) {
		if !cl.affinity.isOnlyTo(u) {
			w.openings.end(cl, u, u.silence())
		}
	}
}

// probe sends PING by a new connection. The kernel takes a quarter of an hour to give up a connection whose peer has
// gone or has forgotten it, and a client that reconnects would meet the same shared connection again.
func (s *stall) probe(stalled *upstream) {
	s.probeAt = math.MaxInt64
	u := stalled.worker.newUpstream(upstreamKey{name: stalled.name, addr: stalled.addr, proto: 2})
	u.retired, u.bare = true, true // closes when it has been answered
	u.dial()
	u.sendCommand(errand(s), 0, []byte("PING"))
}

// replied implements task. A server that answers others has had the time to answer the stalled connection too, unless
// it says BUSY.
func (s *stall) replied(w *worker, _ *upstream, _ int32, frame []byte) { s.probed(w, frame[0] != '-') }

// refused implements task. The host of a server that stands still accepts connections.
func (s *stall) refused(w *worker, _ int32, err error) {
	s.probed(w, !errors.Is(err, errReplyTimeout) && !errors.Is(err, errTLSHandshake))
}

func (s *stall) probed(w *worker, broken bool) {
	if broken {
		s.endAt = w.now + int64(w.server.live().ReplyTimeout) // the server may have resumed just now
	} else {
		s.probeAt = w.now + int64(w.waits.probe)
	}
}
