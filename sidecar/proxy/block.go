package proxy

import (
	"bytes"
	"math"
	"strconv"
	"time"

	"ringside/resp"
)

// block begins a command that may wait for data, by the client's own connection: on a shared one everybody behind it would wait too. It
// waits until nothing is owed, and all that the client sends later waits for it, as in Redis. It is called off when the client leaves, its
// connection with it, so that nothing is taken for nobody; when the ring gives its keys to another server, where it is begun anew (calloff.go);
// and when its server is lost.
func (w *worker) block(cl *client, c *command, cmd resp.Command) bool {
	if cl.owed > 0 {
		return false
	}
	to, err := w.routeKeys(cl.db, c, cmd, (*worker).senseless)
	var p place
	if err == nil {
		p, err = w.placeOf(to)
	}
	s := cl.needSession()
	if err == nil && s.watch != nil && s.watch.lost == nil {
		err = w.multi.besideWatch(s.watch, p)
	}
	var u *upstream
	if err == nil {
		u, err = w.ownOf(cl, to)
	}
	fromNow := c.fromNow && hasFromNow(cmd.Args)
	if err == nil && fromNow && !u.ready {
		u, err = w.ownerFor(cl, to)
	}
	if err != nil {
		cl.refuse(w, err)
		return true
	}
	if !u.ready {
		return w.openings.await(cl, c, u)
	}
	t := &ownCall{blocking: c, unit: to.unit}
	for _, arg := range cmd.Args {
		t.args = append(t.args, bytes.Clone(arg))
	}
	s.blocked, s.place, s.call = true, p, t
	grace := c.patience(cmd.Args)
	if grace > 0 {
		t.deadline = w.now + int64(grace)
	}
	if fromNow {
		w.askLastIDs(t, u)
	}
	if u.owner == nil { // the shared connection: the command follows when the ids are known
		t.request = w.begin(cl, c, t)
		cl.hold()
		return true
	}
	u.grace, t.begun = grace, true
	t.sendMark(u)
	w.sendOwn(cl, c, cmd, u, t)
	return true
}

// readStreams is XREAD and XREADGROUP, which block only with the option BLOCK.
func (w *worker) readStreams(cl *client, c *command, cmd resp.Command) bool {
	if asksToBlock(cmd.Args) {
		return w.block(cl, c, cmd)
	}
	return w.together(cl, c, cmd)
}

// asksToBlock reports whether XREAD or XREADGROUP is to wait.
func asksToBlock(args [][]byte) bool { return blockAt(args) > 0 }

// passEOF tells the cache server that a client which may be waiting has shut down its writing side, by doing the same. Only the server knows whether it waits: then it
// hangs up, and nothing is taken for nobody. Else what it has taken is on its way here, and the client gets that, and the replies to what it has sent behind.
func (cl *client) passEOF() {
	t, u := cl.session.call, cl.session.own
	if !t.sent || u == nil || !u.ready {
		cl.conn.Close(errClientLeft)
		return
	}
	cl.stopped = true
	cl.conn.PauseRead()
	u.conn.CloseWrite()
	t.parting = cl.worker.loop.AfterFunc(cl.worker.server.live().ReplyTimeout, func() { cl.conn.Close(errClientLeft) })
}

// parted ends what passEOF has begun, if it has. A client that gets no reply is closed without one, as Redis does it.
func (t *ownCall) parted(replied bool) {
	if t.parting == nil {
		return
	}
	t.parting.Stop()
	cl := t.request.client
	switch {
	case cl == nil:
	case !replied:
		cl.conn.CloseAfterFlush(linger)
	case cl.session != nil && cl.session.own != nil:
		s, u := cl.session, cl.session.own
		s.own = nil // it takes no more commands
		if s.watch != nil {
			s.watch.lost = errConnectionLost
		}
		u.end(errNotNeeded)
	}
}

// patience returns how long a command may wait by its own words; negative: without end. What is no time the server will refuse.
func (c *command) patience(args [][]byte) time.Duration {
	at, unit := c.timeout(args)
	if unit == 0 { // the command does not say where its timeout is
		return -1
	}
	t, err := strconv.ParseFloat(string(args[at]), 64)
	switch {
	case err != nil || math.IsNaN(t) || t < 0:
		return 0
	case t == 0 || t > float64(math.MaxInt64/unit)/2:
		return -1
	}
	return time.Duration(t * float64(unit))
}

// timeoutArg returns which argument says how long a command may wait, and in what unit.
type timeoutArg func(args [][]byte) (at int, unit time.Duration)

func firstArgument([][]byte) (int, time.Duration)     { return 1, time.Second }
func lastArgument(args [][]byte) (int, time.Duration) { return len(args) - 1, time.Second }
func blockOption(args [][]byte) (int, time.Duration)  { return blockAt(args), time.Millisecond }

// blockAt returns which argument of XREAD or XREADGROUP says how long it may wait, the last one as in Redis; 0: it is not to wait. A group and
// a consumer may be called like an option.
func blockAt(args [][]byte) (at int) {
	for i := 1; i+1 < len(args); i++ {
		switch {
		case bytes.EqualFold(args[i], []byte("group")):
			i += 2
		case bytes.EqualFold(args[i], []byte("count")):
			i++
		case bytes.EqualFold(args[i], []byte("block")):
			i++
			at = i
		case bytes.EqualFold(args[i], []byte("streams")):
			return at
		}
	}
	return at
}
