package proxy

import (
	"bytes"
	"strings"

	"ringside/resp"
)

// Client-side caching has one rule: a client that may keep a reply gets an invalidation after that reply, once the key
// has changed or the proxy can no longer tell. A needless invalidation costs the client one read.
//
// Tracking clients share the worker's connections with all others. Such a connection is put into the server's OPTIN
// mode, and CLIENT CACHING YES before a read *arms* the read's keys. The server sends its invalidations to the worker's
// link (trackinglink.go), and the worker's table says which clients have read the key (trackingtable.go). A read that
// cannot be armed is answered, and its keys are invalidated at once.
//
// A key enters the table when its read is sent, and an invalidation waits behind the replies that its client is owed,
// because the link and the reads use different connections:
//
//  1. The server answers client C's GET, and the reply is delayed, or waits for a slower reply before it.
//  2. The key is written, and the link reports that.
//  3. Told now, C would drop nothing, then get the old value and keep it.

// tracking is the state of a client whose CLIENT TRACKING is on.
type tracking struct {
	client *client
	trackingOptions
	target  *worker // of the redirect's client
	broken  bool    // that client has gone
	caching bool    // CLIENT CACHING applies to the next command or transaction
	// starting: CLIENT TRACKING ON has not been answered, so the client keeps nothing yet.
	starting bool
	ping     pingState

	claims  map[string]*claim
	via     map[*upstream]struct{} // on which its reads were armed since its last flush
	rows    bool                   // it has read rows since then
	flushed bool                   // it has read nothing since then
	own     ownWrites
}

// pingState is how far the round trip before a tracking client's PING has come.
type pingState uint8

const (
	pingNone pingState = iota
	pingWaits
	pingMayRun
)

// tracking returns the client's tracking state, or nil if tracking is off.
func (cl *client) tracking() *tracking {
	if cl.session == nil {
		return nil
	}
	return cl.session.tracking
}

// tracksReads reports whether the keys that the client's next command reads enter the table.
func (t *tracking) tracksReads() bool {
	return !t.bcast && (!t.optIn || t.caching) && (!t.optOut || !t.caching)
}

// commandEnded ends the effect of CLIENT CACHING, which lasts through a transaction. t may be nil.
func (t *tracking) commandEnded() {
	if t != nil && !t.client.inMulti() {
		t.caching = false
	}
}

// trackedCall is the command of a tracking client while it is being begun.
type trackedCall struct {
	by          *tracking // nil between such commands
	plain, rows [][]byte  // the keys that it reads
	arms        bool      // they enter the table
	writes      bool      // it may change keys
	flushes     bool      // its client is flushed: it runs FLUSHDB in database 0, or a command of unknown keys
	armed       bool      // some part was armed
	unarmed     bool      // some part could not be
	quiet       []*upstream
	// notices wait until all requests of the command have been begun, which may be the elements of one reply.
	notices []notice
}

// run begins a request of a tracking client. It returns what a handler does.
func (k *tracker) run(t *tracking, c *command, cmd resp.Command) bool {
	w, cl := k.worker, t.client
	if c.info.Name == "ping" && !k.mayPing(t) {
		return false
	}
	if cl.owed == 0 {
		t.own.pending = false
	}
	call := &k.call
	*call = trackedCall{by: t, plain: call.plain[:0], rows: call.rows[:0]}
	k.findReads(c, cmd)
	call.arms = t.tracksReads() && len(call.plain)+len(call.rows) > 0
	owed := cl.owed
	begun := c.handlerIn(cl.db)(w, cl, c, cmd)
	k.endQuiet()
	if begun && cl.owed > owed && !cl.tail.done { // else it was answered here, without a value
		k.noteReads()
		k.noteWrites(c, cmd.Args)
		if call.flushes {
			k.flush(t)
		}
	}
	call.by = nil
	t.post(call.notices)
	clear(call.plain) // they alias the client's input
	clear(call.rows)
	if begun && !strings.HasPrefix(c.info.Name, "client|") {
		t.commandEnded()
	}
	k.trim()
	return begun
}

// mayPing holds a PING back until the links have answered one. Clients ping to learn whether invalidations still reach
// them, so the reply follows those of all writes that were acknowledged before.
func (k *tracker) mayPing(t *tracking) bool {
	if t.ping == pingNone {
		t.ping = pingWaits
		k.roundTrip(pingLimit, (*link).isReady, func() {
			t.ping, t.client.ordering = pingMayRun, false
			t.client.goOn()
		})
	}
	if t.ping == pingWaits {
		return false
	}
	t.ping = pingNone
	return true
}

// findReads collects the keys that a command reads, or the commands of the transaction that it runs.
func (k *tracker) findReads(c *command, cmd resp.Command) {
	w, cl := k.worker, k.call.by.client
	if !c.commits || !cl.inMulti() {
		k.addReads(c, cmd.Args, cl.db == 0)
		return
	}
	tx := cl.session.tx
	all, _ := tx.commands(&w.server.live().Limits) // they were read with these limits before
	for _, queued := range all {
		c := w.server.commands.ofCall(queued.Args)
		if c == nil || isFlushScript(queued.Args) {
			k.call.flushes = true
			continue
		}
		k.addReads(c, queued.Args, tx.reads.apart)
	}
}

// isFlushScript reports whether a queued command is what withoutReserved makes of FLUSHDB.
func isFlushScript(args [][]byte) bool {
	return len(args) > 1 && bytes.HasSuffix(args[1], []byte(scriptsWithoutReserved["flushdb"]))
}

// addReads collects the keys of one command if it reads them. As in Redis 7.0, those of a script are the declared ones.
func (k *tracker) addReads(c *command, args [][]byte, withRows bool) {
	w, call := k.worker, &k.call
	reads := c.info.Flags.Has(resp.FlagReadonly)
	call.writes = call.writes || c.info.Flags.Has(resp.FlagWrite) || c.teach != nil && !reads
	if !reads && c.teach == nil {
		return
	}
	w.positions, _ = c.info.Keys(args, w.positions[:0]) // a call with bad keys reads nothing
	for _, p := range w.positions {
		isRow := false
		if withRows {
			isRow, _ = w.server.keyspaces.Match(w.hasher, args[p], &w.key)
		}
		if isRow {
			call.rows = append(call.rows, args[p])
		} else {
			call.plain = append(call.plain, args[p])
		}
	}
}

// sending precedes a command of a tracking client, or its transaction, on u.
func (k *tracker) sending(u *upstream) {
	call := &k.call
	k.beginQuiet(u)
	switch {
	case !call.arms:
	case k.arm(call.by, u):
		call.armed = true
	default:
		call.unarmed = true
	}
}

// noteReads enters the plain keys of the command into the table, where its rows are already, or invalidates what was
// not armed.
func (k *tracker) noteReads() {
	call, t := &k.call, k.call.by
	if t.bcast {
		k.noteBroadcastReads()
	}
	if !call.arms {
		return
	}
	for _, key := range call.plain {
		if call.armed && !call.unarmed {
			k.claim(t, key)
		} else {
			k.invalidate(t, string(key))
		}
	}
	if call.unarmed {
		for _, key := range call.rows {
			k.invalidate(t, string(key))
		}
	}
}
