package pgwire

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"

	"ringside/internal/evloop"
	"ringside/internal/failpoint"
	"ringside/internal/pgpool"
	"ringside/internal/sql/bind"
)

// relayFrom is the size from which a row is passed on as it arrives, instead of being buffered.
const relayFrom = 64 << 10

// A backend implements evloop.Handler. It matches each message of the server with the oldest reply that is owed.

func (be *backend) OnOpen(*evloop.Conn)  {}
func (be *backend) OnDrain(*evloop.Conn) { be.wakeClient() }

func (be *backend) OnEOF(*evloop.Conn) {
	be.end(errors.New("the server has closed the connection"))
	be.wakeClient()
}

func (be *backend) OnClose(_ *evloop.Conn, err error) {
	be.end(cmp.Or(err, errors.New("the connection was closed")))
	delete(be.engine.backends, be)
	be.engine.pools.Closed(be)
	be.wakeClient()
}

func (be *backend) OnData(conn *evloop.Conn, in []byte) (consumed int) {
	if be.engine.stopped {
		return len(in)
	}
	failpoint.At(failpoint.SQLReceived)
	for be.lost == nil && consumed < len(in) {
		n := be.consume(in[consumed:])
		if n == 0 {
			break
		}
		consumed += n
	}
	c := be.client
	if c == nil || c.worker == nil {
		return consumed
	}
	if be.busy() && be.replies.first().use == relay && c.conn.Full() {
		conn.PauseRead()
		c.limitIdleness()
	}
	c.wake()
	return consumed
}

// consume handles the message that in begins with, and returns how many bytes it has used; 0 if it needs more.
func (be *backend) consume(in []byte) int {
	if be.relaying > 0 {
		n := min(be.relaying, len(in))
		be.client.worker.out.pass(in[:n])
		be.relaying -= n
		return n
	}
	if len(in) < headerSize {
		return 0
	}
	switch size, kind := messageSize(in), in[0]; {
	case size < headerSize:
		be.end(errors.New("the server sent a malformed message"))
		return 0
	case size >= relayFrom && (kind == msgDataRow || kind == msgCopyData) && be.busy() && be.replies.first().unchanged():
		be.relaying = size
		return be.consume(in)
	case size > len(in):
		be.conn.Want(size)
		return 0
	case be.busy() && !be.translate(in[:size]):
		return 0
	default:
		be.receive(in[:size])
		return size
	}
}

func (be *backend) receive(m message) {
	switch kind := m.kind(); {
	case kind == msgError:
		be.receiveError(m)
	case kind == msgNotice || kind == msgParameterStatus || kind == msgNotification:
		if body := m.body(); kind == msgParameterStatus {
			name := string(body.text())
			be.session.Parameters[name] = string(body.text())
		}
		if be.client != nil {
			be.receiveAsynchronous(m)
		}
	case !be.busy():
		be.end(fmt.Errorf("the server sent a message of type %q unasked", kind))
	case kind == msgReady:
		be.receiveReady(m)
	default:
		be.receiveAnswer(m)
	}
}

func (be *backend) receiveAnswer(m message) {
	r, kind := be.replies.first(), m.kind()
	switch {
	case r.use == relay && r.to == msgQuery && kind == msgCommandComplete:
		out := &be.client.worker.out
		out.confirm()
		out.pending = append(out.pending, m...)
	case r.use == relay:
		be.client.worker.out.write(m)
		be.copying = be.copying || kind == msgCopyIn
	case r.use == stream:
		r.cursor.take(m)
	case r.use == collect && kind == msgDataRow:
		row := message(bytes.Clone(m)).body()
		be.rows = append(be.rows, row.values(nil))
	case r.use == collect && r.to == msgDescribe:
		be.rows = append(be.rows, [][]byte{bytes.Clone(m)})
	case r.to == msgQuery && kind == msgCommandComplete:
		body := m.body()
		be.tag = string(body.text())
	case r.to == msgDescribe && r.prepared != nil:
		r.prepared.describe(m)
	}
	if completes(r.to, kind) {
		be.replies.pop()
	}
}

// completes reports whether a server's message of type got is the last answer to an extended message of type sent.
func completes(sent, got byte) bool {
	switch sent {
	case msgParse, msgBind, msgClose:
		return true
	case msgDescribe:
		return got != msgParameterDescription
	case msgExecute:
		return got == msgCommandComplete || got == msgEmptyQuery || got == msgPortalSuspended
	}
	return false
}

// endsWithReady reports whether the server answers a message with ReadyForQuery, also after an error.
func endsWithReady(sent byte) bool {
	return sent == msgSync || sent == msgQuery || sent == msgFunctionCall
}

func (be *backend) receiveReady(m message) {
	body := m.body()
	be.skipping = false
	if be.status = body.byte(); !endsWithReady(be.replies.first().to) {
		be.end(errors.New("the server is ready although it owes an answer"))
		return
	}
	be.replies.pop()
}

func (be *backend) receiveError(m message) {
	pg := decodeError(m)
	if pg.SeverityUnlocalized != severityError || !be.busy() {
		be.end(fmt.Errorf("%s (SQLSTATE %s)", pg.Message, pg.Code))
		return
	}
	r := *be.replies.first()
	switch pg.Code {
	case stateLaterEpoch, stateNotOwner, stateFrozen, stateClosed:
		if refusal := unseenReferenceWrite(be.claims.since, pg); refusal != nil {
			be.fail(refusal, r.version)
		} else {
			be.fail(&conflictError{shard: be.shard, cause: pg, byCheck: r.use == verify}, r.version)
		}
	case stateLockNotAvailable:
		if waitedForCluster(pg) {
			be.fail(conflict(be.shard, "a move or a change of the ring has held its locks for too long"), r.version)
			break
		}
		if be.limited && pg.Routine == "ProcessInterrupts" { // and not NOWAIT
			pg = suspectedDeadlock(be, pg)
		}
		be.fail(pg, r.version)
	case stateNoStatement:
		if r.to == msgBind {
			be.prepared.dropAll() // a function has run DEALLOCATE
		}
		fallthrough
	default:
		be.fail(pg, r.version)
	}
	be.copying = false
	if endsWithReady(r.to) {
		return
	}
	for be.busy() && be.replies.first().to != msgSync {
		be.unanswered(be.replies.pop())
	}
	be.skipping = !be.busy()
}

// receiveAsynchronous handles the messages that answer no particular request.
func (be *backend) receiveAsynchronous(m message) {
	c := be.client
	switch {
	case m.kind() == msgNotification:
		if be.kept || c.tx != nil && c.tx.effects.Has(bind.SessionState|bind.Opaque) {
			c.notify(be, m)
		}
	case m.kind() == msgNotice && be.hidesNotice(m):
	case c.worker == nil || be.quiet:
	case m.kind() == msgNotice:
		c.worker.out.pass(m)
	default:
		body := m.body()
		c.dialect.follow(string(body.text()), string(body.text()))
		c.mayBeOutdated = true
		if c.tx != nil && c.tx.effects.Has(bind.Writes) {
			c.tx.effects |= bind.ChangesSettings // a trigger may have
		}
	}
}

// hidesNotice takes a report of changed keys, and recognizes the warning about a second BEGIN of the engine's making.
// It also notes the warning about a cancelled wait for a standby.
func (be *backend) hidesNotice(m message) bool {
	var state, text, detail []byte
	for body := m.body(); len(body.rest) > 1; {
		switch field, value := body.byte(), body.text(); field {
		case 'C':
			state = value
		case 'M':
			text = value
		case 'D':
			detail = value
		case 'R':
			be.unconfirmed = be.unconfirmed || string(value) == pgpool.CancelledWaitRoutine
		}
	}
	tx := be.client.tx
	if tx != nil && tx.committing && string(text) == alteredNotice {
		tx.effects, tx.ddl.possible = tx.effects|bind.Alters, true
	}
	second := tx != nil && (tx.wrapped && !tx.explicit || be.busy() && be.replies.first().use != relay)
	return be.report.Note(state, text, detail) || second && string(state) == stateInTransaction
}
