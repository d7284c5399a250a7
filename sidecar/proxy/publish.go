package proxy

import (
	"ringside/resp"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// Messages keep their order only if one server publishes them, so the channel does not choose the server, not even for
// SPUBLISH. The clients of a whole database publish on its server, where its scripts and transactions do. All others
// publish on the owner of publishVnode, so that a hand-over pauses and redirects them as it does commands on keys.
//
// Format 1 is the exception: sidecars of commit 46e1ff9 subscribe only where a key of the channel's name would live.

const publishVnode = 0

// publishesByChannel reports whether the channel decides where a message is published.
func (h *hub) publishesByChannel() bool {
	w := h.worker
	return w.routes.topology == nil || w.routes.topology.Format() == topology.Format1
}

// publishRoute returns where the clients of a database publish, unless publishesByChannel.
func (h *hub) publishRoute(db int) route {
	w := h.worker
	if to, whole := w.wholes.route(db); whole {
		return to
	}
	return w.routeOf(publishVnode)
}

// messageRoute returns where a PUBLISH or SPUBLISH goes.
func (h *hub) messageRoute(db int, args [][]byte) route {
	w := h.worker
	if h.publishesByChannel() {
		return w.route(args[1])
	}
	// Subscribers take what looks like a keyspace notification only from the server of its key.
	if n, ok := parseNotification(args[1], args[2]); ok {
		if to := w.routeIn(n.db, n.key); to.server != ring.None {
			return to
		}
	}
	return h.publishRoute(db)
}

// publisher returns the connection on which to publish, or to count subscribers. Every server reaches all subscribers,
// so another stands in for the server of the route while that cannot be reached: the first in the topology that can. If
// there is no connection, the handler returns begun: the command has been refused, or waits for a handshake.
func (h *hub) publisher(cl *client, c *command, to route) (u *upstream, begun bool) {
	w := h.worker
	var standIns []uint16
	if !h.publishesByChannel() {
		standIns = w.routes.serving
	}
	place, err := 0, w.noOwner()
	if o := w.openings.waiting[cl]; o != nil {
		place = o.past
	}
	for ; place <= len(standIns); place++ {
		try := to
		if place > 0 {
			try = route{server: standIns[place-1]}
		}
		if try.server == ring.None {
			continue
		}
		// The last stand-in is waited for in any case.
		spare := place < len(standIns)
		if spare && w.routes.topology.Caches[try.server].State == topology.Down {
			continue
		}
		switch u, err = w.owner(try, cl.proto); {
		case err == errManyRequests:
			w.turnAway(cl, c, err)
			return nil, true
		case err != nil:
		case u.turnsAway(cl):
			err = u.silence()
		case u.ready:
			return u, false
		case !spare || !u.doubted:
			if w.openings.await(cl, c, u) {
				return nil, true
			}
			w.openings.waiting[cl].many, w.openings.waiting[cl].place = spare, place
			return nil, false
		}
	}
	w.turnAway(cl, c, err)
	return nil, true
}

// publishing is the task of a PUBLISH or SPUBLISH.
type publishing struct {
	request *request
	via     *upstream
	scope   scope
	channel string
}

// publish returns the handler of PUBLISH or SPUBLISH.
func publish(sc scope) handler {
	return func(w *worker, cl *client, c *command, cmd resp.Command) bool {
		if isOurs(cmd.Args[1]) {
			cl.refuse(w, errOurChannel)
			return true
		}
		to := w.hub.messageRoute(cl.db, cmd.Args)
		u, begun := w.hub.publisher(cl, c, to)
		if u == nil {
			return begun
		}
		if cl.owed > 0 && !w.hub.staysBehind(cl, u) {
			return false
		}
		if !w.hub.afterDepartures(cl, u) {
			return false
		}
		p := &publishing{via: u, scope: sc, channel: string(cmd.Args[1])}
		p.request = w.begin(cl, c, p)
		u.sendCommand(p.request, 0, cmd.Args...)
		return true
	}
}

// staysBehind reports whether a message that is sent by u cannot overtake the requests that the client is owed. A
// subscriber must find what was written before the message was published.
func (h *hub) staysBehind(cl *client, u *upstream) bool {
	w := h.worker
	if p := cl.lastPublishing(); p != nil {
		return p.via == u // it has stayed behind the earlier ones
	}
	to, whole := w.wholes.route(cl.db)
	return whole && u == w.shared(to, cl.proto) && cl.writes == 0
}

// lastPublishing returns the client's latest request if that is a PUBLISH or SPUBLISH whose reply is still owed.
func (cl *client) lastPublishing() *publishing {
	if cl.tail == nil || cl.tail.kind != kindTask {
		return nil
	}
	p, _ := cl.tail.task.(*publishing)
	return p
}

// replied implements task.
func (p *publishing) replied(w *worker, u *upstream, _ int32, frame []byte) {
	n, ok := resp.IntOf(frame)
	if !ok {
		w.stats.passedErrors++
		w.finish(p.request, frame)
		return
	}
	u.addTallies(n, p.scope, p.channel, p.scope == channelScope, func(n int64) { p.finish(w, n) })
}

// finish answers with the number of receivers.
func (p *publishing) finish(w *worker, receivers int64) {
	switch cl := p.request.client; {
	case cl != nil && cl.ordering && cl.tail == p.request && w.hub.publishesByChannel():
		// The client's next command may publish on another server, whose feed could be read first.
		w.hub.sidecarBarrier(p.via.name, func() { p.answer(w, receivers) })
	case cl != nil && cl.isSubscribed():
		// A client that gets its own message gets it before the reply, as from Redis 7.0.
		w.hub.barrier(func(*barrier) { p.answer(w, receivers) })
	default:
		p.answer(w, receivers)
	}
}

func (p *publishing) answer(w *worker, receivers int64) {
	w.scratch = resp.AppendInt(w.scratch[:0], receivers)
	w.finish(p.request, w.scratch)
}

// refused implements task.
func (p *publishing) refused(w *worker, _ int32, err error) { w.fail(p.request, err) }

// admitMessage is admit for a command that publishes by a route. It waits in a hold, so that a new owner publishes
// nothing before the source has published its last message.
func (g *gate) admitMessage(cl *client, to route) (bool, error) {
	g.unsettled = g.unsettled[:0]
	from := g.of(to)
	held := from != nil && from.step == topology.Held
	return g.decide(cl, nil, held, held, nil)
}
