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
// So those commands wait, as they would on the server itself, until the connection breaks, the topology names another
// process, or all of their clients have left. Rows go to their shards meanwhile.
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
	if !u.mayStall() || !u.isAwaited() || u.gathering && u.calls.front().readsOnlyRows() {
		return false
	}
	if u.stall == nil {
		w.server.log.Warn("cache server is silent: commands on its plain keys wait", "server", u.name, "addr", u.addr)
		u.stall = &stall{heard: u.heard, probeAt: w.now + int64(w.waits.probe), endAt: math.MaxInt64}
		u.doubted = true
		u.releaseRows()
	}
	if w.now >= u.stall.probeAt {
		u.stall.probe(u)
	}
	return w.now < u.stall.endAt
}

// isAwaited reports whether a client waits for the connection with a command that no shard can answer.
func (u *upstream) isAwaited() bool {
	for _, q := range []*callQueue{&u.calls, &u.waiting} {
		for c := range q.all() {
			if c.request != nil && c.request.client != nil && !c.readsOnlyRows() {
				return true
			}
		}
	}
	return u.worker.openings.waitsFor(u)
}

func (c *call) readsOnlyRows() bool {
	r := c.request
	return r != nil && (r.kind == kindRow || r.kind == kindJoin && r.join.kind == joinValues && !r.join.holdsPlain(c.part))
}

// releaseRows sends the reads of rows to their shards. Their calls keep their places, for the replies that may come.
func (u *upstream) releaseRows() {
	var rows callQueue
	for _, q := range []*callQueue{&u.calls, &u.waiting} {
		for c := range q.all() {
			if c.readsOnlyRows() {
				rows.push(*c)
				c.request, c.part = nil, stepNone
			}
		}
	}
	u.fail(&rows, errReplyTimeout, true)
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
