package proxy

import (
	"errors"
	"slices"

	"ringside/sidecar/topology"
)

// The source of a hand-over can evict its marker, which the sidecars put back with their next probe. A handshake waits
// for that, since no marker reads like an open hand-over:
//
//  1. The hand-over switches while this worker has no connection to the source.
//  2. The source evicts its marker.
//  3. The worker connects, and reads there the old values of keys that have changed on their new owner.

var errUnmarked = errors.New("has lost its marker during a hand-over")

// mayHaveSwitched reports whether a hand-over from a server may be further than this worker knows, and still counts as
// open.
func (g *gate) mayHaveSwitched(server string) bool {
	open := func(h *handover) bool { return h.From == server && h.step == topology.Open }
	return g != nil && g.copiesFirst() && slices.ContainsFunc(g.handovers, open)
}

// awaitMarker has the handshake ask for the marker again, and ends the connection if that goes on for too long.
func (u *upstream) awaitMarker() {
	loop, conn := u.worker.loop, u.conn
	waits := func() bool { return u.conn == conn && !u.ready && !u.selecting }
	loop.AfterFunc(lookOften, func() {
		if waits() {
			u.ask(stepMarker, "GET", topology.MarkerName)
		}
	})
	if u.catchUp == nil {
		u.catchUp = loop.AfterFunc(u.worker.waits.settle, func() {
			if waits() {
				conn.Close(errUnmarked)
			}
		})
	}
}
