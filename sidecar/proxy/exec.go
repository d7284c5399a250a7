package proxy

import (
	"bytes"
	"errors"
	"fmt"

	"ringside/resp"
)

// The replies to a transaction, as call.part: to MULTI, to each command, to EXEC. Only the last one completes the request.
const (
	execMulti int32 = iota
	execQueued
	execLast
	execSteps // their number
)

// exec is EXEC.
func (m *transactor) exec(cl *client, c *command, _ resp.Command) bool {
	w := m.worker
	if !cl.inMulti() {
		cl.refuse(w, errNoMulti)
		return true
	}
	s := cl.session
	// Earlier commands went by a shared connection. Where the transaction goes the same way it cannot overtake them.
	if (s.watch != nil || s.tx.ordered) && cl.owed > 0 {
		return false
	}
	tx, watched := s.tx, s.watch
	if tx.aborted {
		m.drop(cl)
		cl.refuse(w, errExecAbort)
		return true
	}
	if tx.reads.apart {
		return m.execReads(cl, c)
	}
	if m.splits(cl) {
		return m.execSplit(cl, c)
	}
	if watched != nil && watched.moved {
		// The keys were handed over, and whether anybody has changed them meanwhile nobody knows.
		m.drop(cl)
		w.finish(w.newRequest(cl, c.index, kindAway), nullArray(cl.proto))
		return true
	}
	u, err := m.execVia(cl)
	if s.withoutKeys() {
		var begun bool
		if u, begun = w.hub.publisher(cl, c, w.routeOf(publishVnode)); u == nil {
			return begun
		}
	}
	if err == nil && u != nil && !u.ready {
		return w.openings.await(cl, c, u)
	}
	if err == nil && u != nil && tx.scripts {
		err = m.teachAll(u, tx)
	}
	if err != nil {
		m.drop(cl)
		cl.refuse(w, err)
		return true
	}
	r := m.start(cl, c, tx, u != nil && (watched != nil || tx.selects))
	r.task = tx
	if u == nil {
		m.finishExec(tx, emptyArray)
		return true
	}
	tx.selectOnServer(int(tx.unit.db))
	m.send(tx, u, r, 0)
	return true
}

// start takes the transaction from its session, and begins the request of its EXEC. The caller sets the task. alone:
// the client's later commands wait for it, since they may go by another connection and must not overtake it.
func (m *transactor) start(cl *client, c *command, tx *transaction, alone bool) *request {
	cl.session.tx, cl.session.watch = nil, nil
	cl.selectDatabase(tx.began) // a queued SELECT takes effect when the server has run the transaction
	tx.request, tx.alone = m.worker.newRequest(cl, c.index, kindTask), alone
	if alone {
		cl.hold()
	}
	return tx.request
}

// send sends the commands of tx between MULTI and EXEC. Its calls have base added to their parts.
func (m *transactor) send(tx *transaction, u *upstream, r *request, base int32) {
	if tx.sent == 0 {
		tx.raw = resp.AppendCommandString(tx.raw, "MULTI")
	}
	if r.client.tracking() != nil {
		m.worker.tracker.sending(u)
	}
	u.expect(r, base+execMulti)
	for range tx.sent {
		u.expect(r, base+execQueued)
	}
	u.send(resp.AppendCommandString(tx.raw, "EXEC"), r, base+execLast)
	tx.raw = nil
}

var emptyArray = []byte("*0\r\n")

func nullArray(proto int) []byte {
	if proto == 3 {
		return []byte("_\r\n")
	}
	return []byte("*-1\r\n")
}

// execVia returns the connection for the transaction; nil when all of it is answered here. An error means that nothing has run.
func (m *transactor) execVia(cl *client) (*upstream, error) {
	w := m.worker
	s := cl.session
	all, needed := s.execUnit()
	if !needed {
		return nil, nil
	}
	to, err := w.routeAgain(all)
	if err == nil {
		err = w.wholes.sideBySide(s.tx.across)
	}
	switch {
	case err != nil:
		return nil, err
	case s.watch == nil:
		return w.ownerFor(cl, to)
	case s.watch.lost != nil:
		return nil, &CacheDownError{Server: s.watch.place.name, Err: fmt.Errorf("the connection that watched the keys is lost; nothing has run: %w", s.watch.lost)}
	}
	return s.own, s.own.room()
}

// replied implements task.
func (tx *transaction) replied(w *worker, u *upstream, part int32, frame []byte) {
	if part == execLast && len(tx.pubsub) > 0 {
		tx.amendPubSub(w, u, frame, func(amended []byte) { tx.replied(w, u, part, amended) })
		return
	}
	if part != execLast {
		tx.noteRefusal(part, frame)
		return
	}
	tx.over(w)
	r := tx.request
	switch {
	case tx.multiRefused:
		w.stats.passedErrors++
		w.fail(r, resp.Refusal("ERR the cache server refused MULTI, so the commands may have run one by one: "+tx.refusal))
	case frame[0] == '-':
		w.stats.passedErrors++
		if tx.refusal != "" && bytes.HasPrefix(frame, []byte("-EXECABORT")) {
			w.fail(r, resp.Refusal("EXECABORT Transaction discarded because of: "+tx.refusal))
			return
		}
		w.finish(r, frame)
	default:
		w.multi.finishExec(tx, frame)
	}
}

// noteRefusal takes the reply to MULTI or to a queued command, and keeps the first error.
func (tx *transaction) noteRefusal(part int32, frame []byte) {
	if frame[0] == '-' && tx.refusal == "" {
		tx.refusal = string(bytes.TrimRight(frame[1:], "\r\n"))
		tx.multiRefused = part == execMulti
	}
}

// over ends the wait of what follows.
func (tx *transaction) over(w *worker) {
	if tx.alone {
		w.endHold(tx.request.client)
	}
}

// refused implements task.
func (tx *transaction) refused(w *worker, part int32, err error) {
	if part != execLast {
		return
	}
	tx.over(w)
	r := tx.request
	if down, ok := errors.AsType[*CacheDownError](err); ok {
		what := "nothing has run"
		if down.Sent {
			what = "whether the transaction has run is not known"
		}
		err = &CacheDownError{Server: down.Server, Err: fmt.Errorf("%w; %s", down.Err, what), Sent: down.Sent}
	}
	w.fail(r, err)
}

// finishExec completes the request with the server's replies and, in their places, those that are made here. frame is an array or, if a watched key
// was changed, a null.
func (m *transactor) finishExec(tx *transaction, frame []byte) {
	w := m.worker
	r, cl := tx.request, tx.request.client
	if cl == nil || len(tx.locals) == 0 && len(tx.hidden) == 0 || resp.IsNull(frame) {
		w.finish(r, frame)
		return
	}
	replies, ok := tx.visibleReplies(frame)
	if !ok {
		w.fail(r, errStrangeReply)
		return
	}
	out := resp.AppendArray(nil, tx.n)
	locals := tx.locals
	for i := range tx.n {
		if len(locals) > 0 && locals[0].at == i {
			out = m.collect(out, cl, locals[0].c, locals[0].args)
			locals = locals[1:]
			continue
		}
		out, replies = append(out, replies[0]...), replies[1:]
	}
	cl.finishTransaction(r, out)
}

// collect runs a command that is answered at once and appends its reply to dst.
func (m *transactor) collect(dst []byte, cl *client, c *command, args [][]byte) []byte {
	m.collected, m.collecting = dst, true
	c.run(m.worker, cl, c, resp.Command{Args: args})
	dst = m.collected
	m.collected, m.collecting = nil, false
	return dst
}
