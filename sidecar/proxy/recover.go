package proxy

import (
	"ringside/internal/evloop"
	"ringside/internal/panics"
)

// recovery confines the panics on a worker's loop.
type recovery struct{ worker *worker }

// endClient is deferred by code that serves one client, and disconnects that client after a panic. With a nil client
// the panic goes on to the loop.
func (r recovery) endClient(cl *client) {
	if cl == nil {
		return
	}
	if p := panics.From(recover()); p != nil {
		r.worker.server.panics.Report(p)
		cl.conn.Close(p)
		r.resetShared(p)
	}
}

// onLoop takes the panics that reach the loop. Unless a client's handler has met it, any reply, message or
// invalidation may be lost, so every client that could wait for one is disconnected.
func (r recovery) onLoop(h evloop.Handler, recovered any) {
	p := panics.From(recovered)
	r.worker.server.panics.Report(p)
	if _, ofClient := h.(*client); !ofClient {
		for _, cl := range r.worker.roster.clients {
			if cl.owed > 0 || cl.stopped || cl.session != nil {
				cl.conn.Close(p)
			}
		}
	}
	r.resetShared(p)
}

// resetShared discards what interrupted code may have left half done for other clients. That includes each shared
// connection with requests under way, which then fail. Otherwise:
//
//  1. Client A's call is queued, and the panic comes before its command is written.
//  2. Clients B and C send commands on the same connection.
//  3. A's call takes B's reply, and B is given C's.
func (r recovery) resetShared(cause error) {
	w := r.worker
	w.multi.collected, w.multi.collecting, w.delivering, w.tracker.call = nil, false, false, trackedCall{}
	w.groups, w.prefix, w.spare = groups{}, prefix{}, spareParts{}
	for _, u := range w.upstreams {
		switch {
		case u.conn != nil && (u.owes() > 0 || u.conn.Buffered() > 0):
			u.conn.Close(cause)
		case u.owes() > 0: // its address is still being resolved
			u.lost(cause)
		}
	}
}

// passOn is deferred by a Reader, whose caller owns the client and recovers the panic.
func (r recovery) passOn() {
	if p := panics.From(recover()); p != nil {
		r.resetShared(p)
		panic(p)
	}
}

// abort completes a request whose goroutine has panicked. It disconnects the client, which cannot be told whether its
// command has taken effect.
func (r recovery) abort(req *request, cause error) {
	if req.client != nil {
		req.client.conn.Close(cause)
	}
	r.worker.fail(req, cause)
}
