package proxy

import (
	"errors"
	"slices"

	"ringside/resp"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// hold is what one client's command waits for while keys are handed over. The client's later commands wait behind it.
type hold struct {
	since   int64 // worker.now
	missing int   // keys of which it is being found out whether they are settled
	failed  bool  // it could not be found out of some
	settled bool  // all keys of the command are that were asked for: those of the hand-overs in asked
	asked   []*handover
	opening bool // nothing is held as far as is known: it waits for the handshake with a former owner
	err     error
	// call is what begins the command anew that had begun already and was called off; nil: the command is still in the client's input.
	call *ownCall
}

const (
	errHeld        = resp.Refusal("TRYAGAIN the keys are being handed over to another cache server; nothing has run")
	errSortCarried = resp.Refusal("TRYAGAIN keys are being carried over from another cache server, and which of them BY and GET of SORT read is not known; nothing has run")
)

var errKeysLost = errors.New("takes the place of a server that was lost with its keys, and begins in a moment")

// late reports whether a command has waited as long as it may. One that had begun already waits as long as its own words say, if that is longer.
func (h *hold) late(now int64, limits waits) bool {
	limit := limits.hold
	if h.missing > 0 || h.opening {
		limit = limits.settle
	}
	until := h.since + int64(limit)
	if h.call != nil {
		if h.call.deadline == 0 {
			return false
		}
		until = max(until, h.call.deadline)
	}
	return now >= until
}

// hasSettled reports whether all keys of the command are settled that this hand-over is about. They were asked for together; what was still open then, so
// that nothing had to be asked, may have been handed since.
func (h *hold) hasSettled(from *handover) bool {
	return h != nil && h.settled && slices.Contains(h.asked, from)
}

// wake has the command looked at again.
func (h *hold) wake(cl *client) {
	if h.call != nil {
		h.call.again(cl.worker)
		return
	}
	cl.ordering = false
	cl.goOn()
}

// admit reports whether a command may go on by the worker's route, as far as its plain keys are concerned. If not, the client waits, and the
// command is to be begun again as after any wait; or there is an error with which to refuse it.
func (g *gate) admit(cl *client, c *command, cmd resp.Command) (bool, error) {
	g.keys = g.keys[:0]
	switch {
	case c.commits:
		if !cl.inMulti() || cl.session.tx.aborted || cl.session.watch != nil && cl.session.watch.moved {
			return true, nil
		}
		if cl.session.withoutKeys() {
			return g.admitMessage(cl, g.worker.routeOf(publishVnode))
		}
		if to, ok := cl.session.execUnit(); ok && to.whole && !g.worker.multi.splits(cl) {
			return g.admitWhole(cl, int(to.db), nil)
		}
		if err := g.transactionKeys(cl.session.tx); err != nil {
			return false, err
		}
	case cl.inMulti() && c.inMulti != multiImmediate: // looked at when EXEC comes
		return true, nil
	case c.inMulti == multiByChannel:
		return g.admitMessage(cl, g.worker.hub.messageRoute(cl.db, cmd.Args))
	case c.info.Flags.Has(resp.FlagPubsub): // a shard channel is no key
		return true, nil
	case cl.db != 0 && !c.allDatabases:
		if !c.data {
			return true, nil
		}
		return g.admitWhole(cl, cl.db, nil)
	case g.copiesFirst() && c.allKeys:
		wait, held, err := g.lookAtAll(cl)
		return g.decide(cl, nil, wait, held, err)
	default:
		if !g.commandKeys(c.info, cmd.Args) {
			return false, errSortCarried
		}
		if c.data && len(g.keys) == 0 { // a script without keys
			return g.admitWhole(cl, 0, nil)
		}
	}
	ok, err := g.admitKeys(cl, g.keys, nil)
	clear(g.keys) // they alias the client's input
	return ok, err
}

// commandKeys adds the keys of a command; false when one that is being carried over may read keys that cannot be told.
func (g *gate) commandKeys(info *resp.CommandInfo, args [][]byte) bool {
	w := g.worker
	positions, err := info.Keys(args, w.positions[:0])
	w.positions = positions
	if err != nil {
		// The handler refuses it, or the server that the first key leads to.
		if info.First > 0 && info.First < len(args) {
			g.keys = append(g.keys, args[info.First])
		}
		return true
	}
	for _, p := range positions {
		g.keys = append(g.keys, args[p])
	}
	return len(positions) == 0 || !info.ReadsByPattern(args) || !g.carries(args[positions[0]])
}

// carries reports whether a key may still be on a former owner that does not serve it any more.
func (g *gate) carries(key []byte) bool {
	from := g.worker.change.handoverOf(g.worker.route(key))
	return from != nil && from.step == topology.Handed && !g.copiesFirst()
}

// transactionKeys adds the keys of all commands of a transaction.
func (g *gate) transactionKeys(tx *transaction) error {
	all, err := tx.commands(&g.worker.server.live().Limits)
	if err != nil {
		return err
	}
	for _, cmd := range all {
		if c := g.worker.server.commands.ofCall(cmd.Args); c != nil && !g.commandKeys(c.info, cmd.Args) {
			return errSortCarried
		}
	}
	return nil
}

// admitKeys is admit for keys. call is the command if it is not in the client's input any more.
func (g *gate) admitKeys(cl *client, keys [][]byte, call *ownCall) (bool, error) {
	wait, held, err := g.look(cl, keys, g.waiting[cl])
	return g.decide(cl, call, wait, held, err)
}

// admitWhole is admitKeys for all keys of a database. One that is not whole is left to the command's handler.
func (g *gate) admitWhole(cl *client, db int, call *ownCall) (bool, error) {
	g.unsettled = g.unsettled[:0]
	var wait, held bool
	var err error
	if to, whole := g.worker.wholes.route(db); whole {
		if from := g.worker.change.pendingHandover(to); from != nil {
			wait, held, err = g.lookAtSource(cl, from)
		}
	}
	return g.decide(cl, call, wait, held, err)
}

// lookAtSource is look for the keys of one hand-over that has not switched.
func (g *gate) lookAtSource(cl *client, from *handover) (wait, held bool, err error) {
	u := g.worker.routes.upstreams[from.server][cl.proto-2]
	if err := u.room(); err != nil {
		return false, false, err
	}
	held = from.step == topology.Held
	return held || !u.ready, held, nil
}

// decide admits a command, refuses it, or has it wait, by what look or lookAtAll has found.
func (g *gate) decide(cl *client, call *ownCall, wait, held bool, err error) (bool, error) {
	w := g.worker
	h := g.waiting[cl]
	switch {
	case err != nil:
	case h != nil && h.err != nil:
		err = h.err
	case !wait && len(g.unsettled) == 0:
		delete(g.waiting, cl)
		return true, nil
	case h != nil && h.late(w.now, w.waits) && (!h.opening || !held):
		err = errHeld
	}
	if err != nil {
		delete(g.waiting, cl)
		return false, err
	}
	if h == nil {
		w.stats.held++
		h = &hold{since: w.now, call: call}
		g.waiting[cl] = h
	}
	if h.opening && held {
		h.since = w.now // what it waits for now is something else
	}
	h.opening = wait && !held
	if !wait && h.missing == 0 {
		g.settle(cl, h)
		clear(g.unsettled)
		if h.missing == 0 && h.err != nil {
			delete(g.waiting, cl)
			return false, h.err
		}
	}
	return false, nil
}

// look finds out what stands in the way of these keys: a hand-over that has to go on first, or keys that are not settled, which
// it leaves in g.unsettled; held: that is known to be more than a handshake. An error says that there is no use in waiting.
func (g *gate) look(cl *client, keys [][]byte, h *hold) (wait, held bool, err error) {
	w := g.worker
	t := w.routes.topology
	g.unsettled = g.unsettled[:0]
	for _, key := range keys {
		if isRow, err := w.server.keyspaces.Match(w.hasher, key, &w.key); isRow || err != nil || checkPlain(key) != nil {
			continue
		}
		to := w.route(key)
		from := w.change.handoverOf(to)
		if from == nil {
			if i := w.finalOwner(to); w.now < w.change.lost.until && i != ring.None && t.Lost(to.vnode) {
				return false, false, &CacheDownError{Server: t.Caches[i].Name, Err: errKeysLost}
			}
			continue
		}
		if from.step == topology.Handed {
			if !g.copiesFirst() && !h.hasSettled(from) && !from.isSettled(key) {
				g.unsettled = append(g.unsettled, unsettled{from, key})
			}
			continue
		}
		waits, holds, err := g.lookAtSource(cl, from)
		if err != nil {
			return false, false, err
		}
		wait, held = wait || waits, held || holds
	}
	return wait, held, nil
}

// lookAtAll is look for a command about all keys. In a hold no server can answer it: the new owners may still have
// copies of deleted keys, and the source may be deleting its keys already, since the worker hears of the switch late.
func (g *gate) lookAtAll(cl *client) (wait, held bool, err error) {
	g.unsettled = g.unsettled[:0]
	for _, from := range g.handovers {
		if from.step >= topology.Handed {
			continue
		}
		waits, holds, err := g.lookAtSource(cl, from)
		if err != nil {
			return false, false, err
		}
		wait, held = wait || waits, held || holds
	}
	return wait, held, nil
}

// forgetHold is for a client that has left.
func (w *worker) forgetHold(cl *client) {
	delete(w.change.callingOff, cl)
	delete(w.openings.waiting, cl)
	if w.change.gate != nil {
		delete(w.change.gate.waiting, cl)
	}
}

// turnAway refuses a command that could not be admitted. A transaction is over with it.
func (w *worker) turnAway(cl *client, c *command, err error) {
	if c.commits {
		w.multi.drop(cl)
	} else if cl.inMulti() && c.inMulti != multiImmediate {
		cl.session.tx.abort()
	}
	cl.refuse(w, err)
}

// waitOrTurnAway returns what a handler does for a command that may not go on: it waits, unless there is an error.
func (w *worker) waitOrTurnAway(cl *client, c *command, err error) bool {
	if err == nil {
		return false
	}
	delete(w.openings.waiting, cl)
	w.turnAway(cl, c, err)
	return true
}
