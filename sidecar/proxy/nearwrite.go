package proxy

import (
	"bytes"
	"time"

	"ringside/resp"
	"ringside/sidecar/topology"
)

// The reply to a command that may have changed a near plain key is delayed by the key's lease. By then every reader has
// seen the invalidation, or has lost its lease. Until then the client's later writes of other keys, and its messages,
// do not begin. Otherwise:
//
//  1. A client sends SET flags:x and RPUSH jobs in one pipeline.
//  2. A worker pops the job, and its sidecar has not yet seen the invalidation of flags:x.
//  3. The worker reads the old flag, which one Redis would never return.

// queuedWait is what the commands of a transaction have to wait.
type queuedWait struct {
	wait    time.Duration
	version uint64 // near.version at MULTI
}

// beginNear is worker.run while there are near prefixes.
func (w *worker) beginNear(cl *client, c *command, cmd resp.Command) bool {
	s := cl.session
	if c.near && cl.db == 0 && !cl.inMulti() && !cl.isSubscribed() && w.readPlainNear(cl, c, cmd.Args[1]) {
		return true
	}
	if w.server.live().NearNoWait {
		return w.run(cl, c, cmd)
	}
	wait, onlyNear := w.waitOf(cl.db, c, cmd.Args)
	if cl.delayed > 0 && !onlyNear && (c.commits || !cl.inMulti() && (c.mayWrite() || c.publishes())) {
		return false
	}
	switch {
	case !cl.inMulti():
	case !c.commits:
		s.tx.near.wait, wait = max(s.tx.near.wait, wait), 0
	case s.tx.near.version == w.near.version:
		wait = s.tx.near.wait
	default: // its commands were judged by other prefixes
		wait = longestWait(w.near.prefixes)
	}
	before := cl.tail
	begun := w.run(cl, c, cmd)
	if wait > 0 && begun {
		r := cl.head
		if before != nil {
			r = before.next
		}
		if r != nil && !r.done { // else it was refused at once
			w.delay(r, wait)
		}
	}
	return begun
}

func (c *command) mayWrite() bool {
	return c.info.Flags.Has(resp.FlagWrite) || c.teach != nil && !c.info.Flags.Has(resp.FlagReadonly)
}

func (c *command) publishes() bool { return c.inMulti == multiByChannel }

// waitOf returns how long the reply to a call in a database is delayed, and whether the call is known to write near
// plain keys and no others. It overwrites w.key.
func (w *worker) waitOf(db int, c *command, args [][]byte) (wait time.Duration, onlyNear bool) {
	switch script := c.teach != nil; {
	case !c.mayWrite() || !c.data || db != 0 && c.databases == nil && !c.allDatabases:
		return 0, false
	case c.allKeys, script && !w.server.live().NearNamedScripts: // a script may write keys that it has not declared
		return longestWait(w.near.prefixes), false
	case script:
		for _, arg := range args[2:] {
			wait = max(wait, writeWait(w.near.prefixes, arg))
		}
		return wait, false
	case c.info.Class == resp.ClassSingle:
		wait = w.waitOfKey(args[c.info.First])
		return wait, wait > 0 && c.databases == nil
	}
	w.positions, _ = c.info.Keys(args, w.positions[:0]) // without keys the call changes none
	onlyNear = c.databases == nil
	for _, p := range w.positions {
		ofKey := w.waitOfKey(args[p])
		wait, onlyNear = max(wait, ofKey), onlyNear && ofKey > 0
	}
	return wait, onlyNear
}

func (w *worker) waitOfKey(key []byte) time.Duration {
	if wait := writeWait(w.near.prefixes, key); wait > 0 && w.isPlain(key) {
		return wait
	}
	return 0
}

// writeWait returns how long writers of a plain key wait.
func writeWait(prefixes []topology.Near, key []byte) (wait time.Duration) {
	for i := range prefixes {
		if p := &prefixes[i]; hasPrefix(key, p.Prefix) {
			wait = max(wait, p.Writes)
		}
	}
	return wait
}

func longestWait(prefixes []topology.Near) (wait time.Duration) {
	for i := range prefixes {
		wait = max(wait, prefixes[i].Writes)
	}
	return wait
}

// delay has the reply of r delayed, whatever it is: an error too may follow a change.
func (w *worker) delay(r *request, wait time.Duration) {
	if w.near.waits == nil {
		w.near.waits = map[*request]time.Duration{}
	}
	if !r.delayed && r.client != nil {
		r.client.delayed++
	}
	r.delayed, w.near.waits[r] = true, max(wait, w.near.waits[r])
}

// delayFlush is delay for a flush that ends now. It may have begun before there was a prefix.
func (w *worker) delayFlush(r *request) {
	if w.near.prefixes != nil && !w.server.live().NearNoWait {
		w.delay(r, longestWait(w.near.prefixes))
	}
}

// finishLater is finish for a request that is delayed.
func (w *worker) finishLater(r *request, reply []byte) {
	wait := w.near.waits[r]
	delete(w.near.waits, r)
	reply = bytes.Clone(reply)
	// A timer counts from the start of the turn, and the server may have run the command since then.
	w.loop.AfterFunc(wait+time.Since(w.loop.Now()), func() {
		w.turn()
		if r.delayed = false; r.client != nil {
			r.client.delayed--
		}
		w.finish(r, reply)
	})
}
