package proxy

import "ringside/internal/evloop"

// roster has the clients of one worker. It answers the commands that are about other clients (clientlist.go,
// unblock.go).
type roster struct {
	worker  *worker
	clients map[int64]*client // by id
}

// welcome makes an accepted connection, which is counted already, a client of this worker.
func (ro *roster) welcome(a *evloop.Accepted) {
	w := ro.worker
	s := w.server
	if s.draining.Load() {
		s.clients.Add(-1)
		a.Close()
		return
	}
	cl := &client{worker: w, id: s.lastID.Add(1), proto: 2, opened: w.loop.Now(), window: s.live().InFlight}
	cl.heard = int64(cl.opened.Sub(s.started))
	cl.parser.Limits = &s.live().Limits
	cl.last = w.stats.other
	cl.logOut()
	ro.clients[cl.id] = cl
	if w.pause.all {
		cl.hold()
	}
	if _, err := w.loop.Adopt(a, cl); err != nil {
		delete(ro.clients, cl.id)
		s.clients.Add(-1)
		s.log.Warn("accepted client could not be served", "error", err)
	}
}

// sendAway closes the connections of the clients that can be closed.
func (ro *roster) sendAway(patient bool) {
	ro.worker.turn()
	for _, cl := range ro.clients {
		cl.leave(patient)
	}
}

// find asks the loops, from the one of this index on, for a client. It calls found on w's loop with the client's
// worker, or with nil.
func (ro *roster) find(id int64, from int, found func(*worker)) {
	w := ro.worker
	if from == len(w.server.workers) {
		w.later(func() { found(nil) })
		return
	}
	other := w.server.workers[from]
	other.later(func() {
		if other.roster.listening(id) == nil {
			ro.find(id, from+1, found)
			return
		}
		w.later(func() { found(other) })
	})
}

// listening returns the client of an id unless its connection has ended or is about to.
func (ro *roster) listening(id int64) *client {
	if cl := ro.clients[id]; cl != nil && cl.conn != nil && !cl.noReply {
		return cl
	}
	return nil
}
