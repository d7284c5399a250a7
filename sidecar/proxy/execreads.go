package proxy

import (
	"bytes"

	"ringside/resp"
)

// Two kinds of transaction that only read need no single server, since they promise nothing that the proxy cannot keep:
//
//   - Reads of one row. All are answered from one version of it.
//   - One read of values, such as an MGET, with any TTL and PTTL. The values are as consistent as without MULTI, and
//     the times are read separately. Client-side caches wrap each read so. Only tracking clients get this.

// readShape is what the commands of a transaction have in common, as long as all of them read.
type readShape struct {
	other  bool // some command is of no such kind
	values int  // commands other than TTL and PTTL
	first  []byte
	// manyKeys: some key is not first, or some command is MGET. scattered: no one server can run the commands.
	manyKeys, scattered bool
	rowError            error // the refusal for the first row; nil: there is no row
	// apart: the transaction is of one of the two kinds, and no one server can run it.
	apart bool
}

// rowReads are the commands that a transaction on one row may have, with that row as their only key.
var rowReads = map[string]rowRead{
	"get": readGet, "exists": readExists, "touch": readExists, "strlen": readStrlen, "type": readType,
	"ttl": readTTL, "pttl": readPTTL, "hgetall": readHGetAll, "hkeys": readHKeys, "hvals": readHVals, "hlen": readHLen,
	"hget": readHGet, "hmget": readHMGet, "hexists": readHExists,
}

// enqueueRead queues a command of a transaction that is apart, or becomes so by it. It reports false if the command is
// left to enqueue.
func (m *transactor) enqueueRead(cl *client, c *command, cmd resp.Command) (bool, error) {
	tx := cl.session.tx
	shape := &tx.reads
	if tx.aborted || shape.other {
		return false, nil
	}
	shape.other = cl.db != 0 || cl.session.watch != nil || !m.addToShape(shape, c, cmd.Args)
	fits := !shape.other && (!shape.manyKeys || shape.values <= 1 && cl.tracking() != nil)
	switch {
	case fits && shape.scattered:
		shape.apart = true
		tx.add(cmd)
		tx.n++
		return true, m.bound(tx)
	case !shape.apart:
		return false, nil
	case shape.rowError != nil:
		return true, shape.rowError
	case m.maySplit(cl):
		shape.apart, shape.other = false, true
		tx.unit, tx.placed, tx.across = allOfZero, true, tx.across.with(0)
		return false, nil
	}
	return true, m.worker.crossSlot()
}

// addToShape adds a command in database 0; false if it is no read of one key, nor an MGET.
func (m *transactor) addToShape(shape *readShape, c *command, args [][]byte) bool {
	w := m.worker
	name := c.info.Name
	if !c.info.Flags.Has(resp.FlagReadonly) || c.timeout != nil || c.teach != nil || c.sorts {
		return false
	}
	positions, err := c.info.Keys(args, w.positions[:0])
	if w.positions = positions; err != nil || len(positions) != 1 && name != "mget" {
		return false
	}
	if name != "ttl" && name != "pttl" {
		shape.values++
	}
	_, whole := w.wholes.route(0)
	for _, p := range positions {
		key := args[p]
		if shape.first == nil {
			shape.first = append([]byte{}, key...)
		}
		shape.manyKeys = shape.manyKeys || name == "mget" || !bytes.Equal(key, shape.first)
		isRow, err := w.server.keyspaces.Match(w.hasher, key, &w.key)
		if _, readsRows := rowReads[name]; err != nil || isOurs(key) || isRow && !readsRows && name != "mget" {
			return false
		}
		if isRow && shape.rowError == nil {
			shape.rowError = resp.Refusal(w.rowInTransaction(c).Error() + ", and a transaction can only read it by itself")
		}
		shape.scattered = shape.scattered || isRow || !whole && w.route(key).unit != w.route(shape.first).unit
	}
	return true
}

// queuedCommand is a command of a transaction with its treatment.
type queuedCommand struct {
	c   *command
	cmd resp.Command
}

// execReads is EXEC of a transaction that is apart.
func (m *transactor) execReads(cl *client, c *command) bool {
	w := m.worker
	tx := cl.session.tx
	all, err := tx.commands(&w.server.live().Limits)
	if err != nil {
		w.turnAway(cl, c, err)
		return true
	}
	all = all[1:] // MULTI
	reads := make([]queuedCommand, len(all))
	for i, cmd := range all {
		queued := w.server.commands.ofCall(cmd.Args)
		if queued == nil { // it was learned from a server that has gone since
			w.turnAway(cl, c, errExecAbort)
			return true
		}
		reads[i] = queuedCommand{queued, cmd}
		w.positions, _ = queued.info.Keys(cmd.Args, w.positions[:0]) // addToShape has checked them
		for _, p := range w.positions {
			key := cmd.Args[p]
			if isRow, _ := w.server.keyspaces.Match(w.hasher, key, &w.key); isRow {
				if cl.holdsWrite(key) {
					return false
				}
			} else if u, err := w.ownerFor(cl, w.route(key)); err != nil {
				w.turnAway(cl, c, err)
				return true
			} else if !u.ready {
				return w.openings.await(cl, c, u)
			}
		}
	}
	cl.session.tx = nil
	if isRow, _ := w.server.keyspaces.Match(w.hasher, tx.reads.first, &w.key); isRow && !tx.reads.manyKeys {
		m.execOnRow(cl, c, reads)
	} else {
		m.execEach(cl, c, reads)
	}
	return true
}

// queuedRead is one command of a transaction on a row.
type queuedRead struct {
	read   rowRead
	fields [][]byte
}

// execOnRow reads the row in w.key once for all commands.
func (m *transactor) execOnRow(cl *client, c *command, all []queuedCommand) {
	w := m.worker
	r := w.newRequest(cl, c.index, kindRow)
	r.read = readQueued
	for _, q := range all {
		r.queued = append(r.queued, queuedRead{rowReads[q.c.info.Name], q.cmd.Args[2:]}) // the transaction's own copy
	}
	w.readRow(r, true)
}

// appendQueued appends the reply to a transaction on a row.
func appendQueued(dst []byte, proto int, r *request, found bool, body []byte) []byte {
	dst = resp.AppendArray(dst, len(r.queued))
	for _, q := range r.queued {
		if q.read == readTTL || q.read == readPTTL {
			dst = appendTTL(dst, q.read, found, r.ttl)
		} else {
			dst = renderRow(dst, proto, q.read, r.keyspace, q.fields, found, body)
		}
	}
	return dst
}

// replyArray is a reply whose elements are the replies to the requests that follow its own. Those are held back while
// its request waits, so that all are written at once and no push comes between them.
type replyArray struct {
	request *request
	length  int
	last    *request // the last request known to be done; at first the array's own
	left    int      // the elements behind last
}

const errQueuedRead = resp.Refusal("TRYAGAIN the command could not be begun with the others of its transaction")

// execEach begins each command as if it had come alone.
func (m *transactor) execEach(cl *client, c *command, all []queuedCommand) {
	w := m.worker
	r := w.newRequest(cl, c.index, kindAway)
	for _, q := range all {
		if !q.c.run(w, cl, q.c, q.cmd) {
			cl.refuse(w, errQueuedRead)
		}
	}
	cl.session.arrays = append(cl.session.arrays, replyArray{request: r, length: len(all), last: r, left: len(all)})
	cl.finishArrays()
}

// finishArrays completes the oldest arrays whose elements are all there.
func (cl *client) finishArrays() {
	for s := cl.session; len(s.arrays) > 0; {
		a := &s.arrays[0]
		for a.left > 0 && a.last.next.done {
			a.last, a.left = a.last.next, a.left-1
		}
		if a.left > 0 {
			return
		}
		s.arrays = s.arrays[1:]
		cl.worker.finish(a.request, resp.AppendArray(nil, a.length))
	}
}
