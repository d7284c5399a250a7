package backend

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"

	"ringside/internal/evloop"
	"ringside/internal/failpoint"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// relayFrom is the size from which a row is passed on as it arrives, instead of being buffered.
const relayFrom = 64 << 10

// receiver is a Backend as the loop knows it. It matches each message of the server with the oldest reply that is owed.
type receiver Backend

func (r *receiver) backend() *Backend { return (*Backend)(r) }

func (r *receiver) OnOpen(*evloop.Conn)  {}
func (r *receiver) OnDrain(*evloop.Conn) { r.backend().wakeClient() }

func (r *receiver) OnEOF(*evloop.Conn) {
	r.backend().End(errors.New("the server has closed the connection"))
	r.backend().wakeClient()
}

func (r *receiver) OnClose(_ *evloop.Conn, err error) {
	r.backend().End(cmp.Or(err, errors.New("the connection was closed")))
	r.listener.Closed()
	r.backend().wakeClient()
}

func (r *receiver) OnData(conn *evloop.Conn, in []byte) (consumed int) {
	if r.runner.Abandoned() {
		return len(in)
	}
	failpoint.At(failpoint.SQLReceived)
	for r.lost == nil && consumed < len(in) {
		n := r.consume(in[consumed:])
		if n == 0 {
			break
		}
		consumed += n
	}
	r.backend().stopIfDue()
	c := r.client
	if c == nil || c.Output() == nil {
		return consumed
	}
	if r.backend().Relays() && c.Backlogged() {
		conn.PauseRead()
	}
	c.Task().Wake()
	return consumed
}

// consume handles the message that in begins with, and returns how many bytes it has used; 0 if it needs more.
func (r *receiver) consume(in []byte) int {
	if r.relaying > 0 {
		n := min(r.relaying, len(in))
		r.client.Output().Pass(in[:n])
		r.relaying -= n
		return n
	}
	if r.dropping > 0 {
		n := min(r.dropping, len(in))
		r.dropping -= n
		return n
	}
	if len(in) < wire.HeaderSize {
		return 0
	}
	owes := r.replies.len() > 0
	isOwedRow := owes && isRow(in[0])
	switch size := wire.Size(in); {
	case size < wire.HeaderSize:
		r.backend().End(errors.New("the server sent a malformed message"))
		return 0
	case isOwedRow && !r.backend().admitRow(size):
		return 0
	case isOwedRow && r.replies.first().dropsRows():
		r.dropping = size
		return r.consume(in)
	case isOwedRow && size >= relayFrom && r.replies.first().unchanged() && !r.client.Output().WouldWithhold(size):
		r.client.Output().Admit()
		r.relaying = size
		return r.consume(in)
	case size > len(in):
		r.conn.Want(size)
		return 0
	case owes && !r.translate(in[:size]):
		return 0
	default:
		r.receive(in[:size])
		return size
	}
}

func (r *receiver) receive(m wire.Message) {
	switch kind := m.Kind(); {
	case kind == wire.Error:
		r.receiveError(m)
	case kind == wire.Notice || kind == wire.ParameterStatus || kind == wire.Notification:
		if body := m.Body(); kind == wire.ParameterStatus {
			name := string(body.Text())
			r.Server.Parameters[name] = string(body.Text())
		}
		if r.client != nil {
			r.listener.Receive(m)
		}
	case kind == wire.Ready && r.pings > 0 && r.backend().Answering() == r.pingedAt:
		r.pings--
	case r.replies.len() == 0:
		r.backend().End(fmt.Errorf("the server sent a message of type %q unasked", kind))
	case kind == wire.Ready:
		r.receiveReady(m)
	default:
		r.receiveAnswer(m)
	}
}

func (r *receiver) receiveAnswer(m wire.Message) {
	owed, kind := r.replies.first(), m.Kind()
	switch {
	case owed.use == Relay && (owed.to == wire.Query || owed.held) && kind == wire.CommandComplete:
		r.client.Output().Pend(m)
	case owed.use == Relay:
		r.client.Output().Write(m)
		r.copying = r.copying || kind == wire.CopyIn
	case owed.use == Withhold:
		r.client.Output().Withhold()
	case owed.use == Confirm:
		r.client.Output().Confirm()
	case owed.use == stream:
		owed.portal.take(m)
	case owed.answer != nil && kind == wire.DataRow:
		owed.answer.Rows = append(owed.answer.Rows, wire.Message(bytes.Clone(m)).Values(nil))
	case owed.answer != nil:
		owed.answer.Done = kind == wire.CommandComplete
	case owed.use == Collect && kind == wire.DataRow:
		r.rows = append(r.rows, wire.Message(bytes.Clone(m)).Values(nil))
	case owed.use == Collect && owed.to == wire.Describe:
		r.rows = append(r.rows, [][]byte{bytes.Clone(m)})
	case owed.to == wire.Query && kind == wire.CommandComplete:
		body := m.Body()
		r.tag = string(body.Text())
	case owed.to == wire.Describe && owed.prepared != nil:
		owed.prepared.describe(m)
	}
	if owed.use == Relay && (kind == wire.CommandComplete || kind == wire.PortalSuspended) {
		r.memory.release(owed.portal)
	}
	if completes(owed.to, kind) {
		r.replies.pop()
	}
}

// completes reports whether a server's message of type got is the last answer to an extended message of type sent.
func completes(sent, got byte) bool {
	switch sent {
	case wire.Parse, wire.Bind, wire.Close:
		return true
	case wire.Describe:
		return got != wire.ParameterDescription
	case wire.Execute:
		return got == wire.CommandComplete || got == wire.EmptyQuery || got == wire.PortalSuspended
	}
	return false
}

// endsWithReady reports whether the server answers a message with ReadyForQuery, also after an error.
func endsWithReady(sent byte) bool {
	return sent == wire.Sync || sent == wire.Query || sent == wire.FunctionCall
}

func (r *receiver) receiveReady(m wire.Message) {
	body := m.Body()
	r.skipping = false
	if r.status = body.Byte(); !endsWithReady(r.replies.first().to) {
		r.backend().End(errors.New("the server is ready although it owes an answer"))
		return
	}
	r.replies.pop()
}

func (r *receiver) receiveError(m wire.Message) {
	be, pg := r.backend(), wire.DecodeError(m)
	if !be.Failed() && be.Busy() {
		defer func() { be.fault.Told = true }()
	}
	if pg.SeverityUnlocalized != sqlerr.SeverityError || !be.Busy() {
		be.End(fmt.Errorf("%s (SQLSTATE %s)", pg.Message, pg.Code))
		return
	}
	failed := *r.replies.first()
	if pg.Code == sqlerr.NoStatement && failed.to == wire.Bind {
		r.prepared.dropAll() // a function has run DEALLOCATE
	}
	be.failAt(r.listener.Restate(pg, failed.use == Verify), failed.version)
	r.copying = false
	if endsWithReady(failed.to) {
		return
	}
	for be.Busy() && r.replies.first().to != wire.Sync {
		be.unanswered(r.replies.pop())
	}
	r.skipping = !be.Busy()
}
