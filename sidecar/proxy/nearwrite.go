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

// begin is worker.run while there are near prefixes.
func (n *near) begin(cl *client, c *command, cmd resp.Command) bool {
	w := n.worker
	s := cl.session
	if c.near && cl.db == 0 && !cl.inMulti() && !cl.isSubscribed() && n.readPlain(cl, c, cmd.Args[1]) {
		return true
	}
	if w.server.live().NearNoWait {
		return w.run(cl, c, cmd)
	}
	wait, onlyNear := n.waitOf(cl.db, c, cmd.Args)
	if cl.delayed > 0 && !onlyNear && (c.commits || !cl.inMulti() && (c.mayWrite() || c.publishes())) {
		return false
	}
	switch {
	case !cl.inMulti():
	case !c.commits:
		s.tx.near.wait, wait = max(s.tx.near.wait, wait), 0
	case s.tx.near.version == n.version:
		wait = s.tx.near.wait
	default: // its commands were judged by other prefixes
		wait = longestWait(n.prefixes)
	}
	before := cl.tail
	begun := w.run(cl, c, cmd)
	if wait > 0 && begun {
		r := cl.head
		if before != nil {
			r = before.next
		}
		if r != nil && !r.done { // else it was refused at once
			n.delay(r, wait)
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
func (n *near) waitOf(db int, c *command, args [][]byte) (wait time.Duration, onlyNear bool) {
	w := n.worker
	switch script := c.teach != nil; {
	case !c.mayWrite() || !c.data || db != 0 && c.databases == nil && !c.allDatabases:
		return 0, false
	case c.allKeys, script && !w.server.live().NearNamedScripts: // a script may write keys that it has not declared
		return longestWait(n.prefixes), false
	case script:
		for _, arg := range args[2:] {
			wait = max(wait, writeWait(n.prefixes, arg))
		}
		return wait, false
	case c.info.Class == resp.ClassSingle:
		wait = n.waitOfKey(args[c.info.First])
		return wait, wait > 0 && c.databases == nil
	}
	w.positions, _ = c.info.Keys(args, w.positions[:0]) // without keys the call changes none
	onlyNear = c.databases == nil
	for _, p := range w.positions {
		ofKey := n.waitOfKey(args[p])
		wait, onlyNear = max(wait, ofKey), onlyNear && ofKey > 0
	}
	return wait, onlyNear
}

func (n *near) waitOfKey(key []byte) time.Duration {
	if wait := writeWait(n.prefixes, key); wait > 0 && n.isPlain(key) {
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
func (n *near) delay(r *request, wait time.Duration) {
	if n.waits == nil {
		n.waits = map[*request]time.Duration{}
	}
	if !r.delayed && r.client != nil {
		r.client.delayed++
	}
	r.delayed, n.waits[r] = true, max(wait, n.waits[r])
}

// delayFlush is delay for a flush that ends now. It may have begun before there was a prefix.
func (n *near) delayFlush(r *request) {
	if n.prefixes != nil && !n.worker.server.live().NearNoWait {
		n.delay(r, longestWait(n.prefixes))
	}
}

// finishLater is finish for a request that is delayed.
func (n *near) finishLater(r *request, reply []byte) {
	w := n.worker
	wait := n.waits[r]
	delete(n.waits, r)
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
