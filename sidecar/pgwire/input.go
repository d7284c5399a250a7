package pgwire

import (
	"bytes"
	"io"

	"ringside/internal/sql/memory"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/txn"
)

const (
	// maxUnread is how many bytes of input may wait for a busy worker before the client's socket is paused.
	maxUnread = 256 << 10
	// maxRetryInput is how many bytes of handled messages are kept so that a batch (the messages up to one
	// ReadyForQuery) can be retried. A longer batch cannot be retried, unless it is a single message.
	maxRetryInput = 1 << 20
	// copiesOfInput is how many copies of a message may be in memory at once: as it has arrived, as a statement or the
	// arguments of an execution, and on its way to a shard.
	copiesOfInput = 3
)

// errMalformed is the error for a message whose body cannot be decoded.
var errMalformed = sqlerr.Refuse(sqlerr.ProtocolViolation, "", "invalid message format")

// input buffers what a client has sent, and cuts it into messages. Messages that were read stay in it until
// discardRead, so that they can be handled again in a retry.
type input struct {
	// c is the client that sends the input.
	c *client
	// buf has the bytes that have arrived: first those that were read, then the unread ones.
	buf []byte
	// read is the offset in buf of the first unread byte.
	read int
	// awaited is true while the coroutine that serves the client is waiting for more input, so that the socket must not
	// be paused.
	awaited bool
}

// unread returns the bytes that have arrived, and that have not been consumed yet.
func (in *input) unread() []byte { return in.buf[in.read:] }

// discardRead frees the space of the messages that were read, which become invalid. It does nothing while more bytes
// are unread than read, so that it moves each byte at most once on average.
func (in *input) discardRead() {
	if unread := in.unread(); len(unread) <= in.read {
		in.buf = in.buf[:copy(in.buf, unread)]
		in.read = 0
	}
}

// trim frees the messages that were read, unless b, the client's request under way, may still be retried and so needs
// them. It forbids a retry once they exceed maxRetryInput.
func (in *input) trim(b *txn.Batch) {
	if in.read > maxRetryInput {
		b.ForbidRetry()
	}
	if !b.Retryable() {
		in.discardRead()
	}
}

// peek waits for the message that begins offset bytes into the unread input, and returns it without consuming it. It
// also waits while the client or the session is behind with reading. It returns early with an error of the
// transaction's session, since the client may be waiting to be told. It fails too if the client is disconnected.
func (in *input) peek(offset int) (wire.Message, error) {
	for c := in.c; ; {
		s := c.Session()
		switch {
		case c.gone():
			return nil, sqlerr.ErrGone
		case s != nil && s.Failed():
			return nil, s.TakeError()
		case c.Backlogged(), s != nil && s.Full():
			c.Task().Suspend()
			continue
		}
		if m := in.frame(offset); m != nil {
			return m, nil
		}
		in.await(offset)
	}
}

// frame returns the message at an offset of the unread input, or nil if that has not arrived completely. It neither
// waits nor consumes. If the message's length is invalid or exceeds MaxMessage, frame disconnects the client, since no
// later message could be found.
func (in *input) frame(offset int) wire.Message {
	rest := in.unread()[offset:]
	if len(rest) < wire.HeaderSize {
		return nil
	}
	switch size, limit := wire.Size(rest), in.c.engine.cfg.MaxMessage; {
	case size < wire.HeaderSize:
		in.c.Disconnect(sqlerr.Refuse(sqlerr.ProtocolViolation, "", "invalid message length"))
	case size > limit:
		in.c.refuseMessage(size-len(rest), sqlerr.Refuse(sqlerr.LimitExceeded,
			"Send less at a time, or raise postgres.max_message.",
			"a message of %d bytes exceeds the limit of %d", size, limit))
	case size <= len(rest):
		return wire.Message(rest[:size:size])
	}
	return nil
}

// makeRoom reserves memory and grows the buffer for a large message that has begun to arrive, at an offset of the
// unread input. It disconnects the client if the memory is refused. The reservation may wait, and waited is true if
// more input has arrived meanwhile.
func (in *input) makeRoom(offset int) (waited bool) {
	rest := in.unread()[offset:]
	if len(rest) < wire.HeaderSize || wire.Size(rest) < memory.Free/copiesOfInput {
		return false
	}
	size := wire.Size(rest)
	had := len(in.buf)
	end := in.read + offset + size
	if err := in.c.Memory.Reserve(memory.Input, copiesOfInput*size); err != nil {
		in.c.refuseMessage(end-len(in.buf), sqlerr.ForClient(err))
	} else if end > cap(in.buf) {
		// Growing the buffer by steps would leave several times its size as garbage.
		in.buf = append(make([]byte, 0, end+maxUnread), in.buf...)
	}
	return len(in.buf) != had
}

// shrink replaces a large buffer by a copy of its unread bytes, unless those exceed maxRetryInput, and reports whether
// it has done so. It is called when a client's request has been answered.
func (in *input) shrink() bool {
	if cap(in.buf) < 2*maxRetryInput || len(in.unread()) > maxRetryInput {
		return false
	}
	in.buf = bytes.Clone(in.unread())
	in.read = 0
	return true
}

// await suspends the coroutine that serves the client until more of the message at an offset of the unread input may
// have arrived. It may return early. It reserves memory for a large message, and starts the timer of
// Config.IdleTransaction if the transaction has a session. It disconnects a client that will send no more, or whose
// message gets no memory.
func (in *input) await(offset int) {
	c := in.c
	if !c.gone() && in.makeRoom(offset) {
		return
	}
	if c.eof {
		c.Disconnect(nil)
	}
	if c.gone() {
		return
	}
	c.limitIdleness()
	c.conn.ResumeRead()
	in.awaited = true
	c.Task().Suspend()
	in.awaited = false
}

// peekBind reports whether the next message, perhaps after a Describe, is a Bind of the statement name. If so, it has
// decoded that Bind into b, without consuming it. A Parse uses this to go to the right shard at once. Waiting for the
// next message is safe, since a client can expect no answer before its Flush or Sync.
func (in *input) peekBind(name []byte, b *wire.Binding) (found bool, err error) {
	m, err := in.peek(0)
	if err == nil && m.Kind() == wire.Describe {
		m, err = in.peek(len(m))
	}
	return err == nil && m.Kind() == wire.Bind && b.Decode(m) && bytes.Equal(b.Statement, name), err
}

// batchEnd describes the messages that end a client's request after a Bind of the unnamed portal: perhaps Describe,
// then Execute and Sync.
type batchEnd struct {
	// describes is true if a Describe of the portal comes before the Execute.
	describes bool
	// limit is the row limit of the Execute. 0 means all rows.
	limit uint32
	// offset is the position of the Sync in the unread input.
	offset int
}

// endsWith reports whether the Bind b is of the unnamed portal, and is followed by an optional Describe, one Execute
// without a row limit, and Sync. b is nil for a statement of a Query, for which the result is true. It does not wait,
// and reports false if the messages have not arrived yet.
func (in *input) endsWith(b *wire.Binding) bool {
	end, ok := in.arrivedEnd(b)
	return ok && end.limit == 0
}

// runsOnce reports whether the Bind b is of the unnamed portal, and is followed by an optional Describe, one Execute
// with any row limit, and Sync. b is nil for a statement of a Query, for which the result is true. It does not wait,
// and reports false if the messages have not arrived yet.
func (in *input) runsOnce(b *wire.Binding) bool {
	_, ok := in.arrivedEnd(b)
	return ok
}

// arrivedEnd returns the messages that follow the Bind b, and reports whether they have arrived, execute the unnamed
// portal once, and end with Sync. It does not wait. For a nil b, which stands for a Query, it reports true.
func (in *input) arrivedEnd(b *wire.Binding) (batchEnd, bool) {
	if b == nil {
		return batchEnd{}, true
	}
	// The only possible error is io.ErrUnexpectedEOF, with which ok is false.
	end, ok, _ := executionIn(func(offset int) (wire.Message, error) {
		if m := in.frame(offset); m != nil {
			return m, nil
		}
		return nil, io.ErrUnexpectedEOF
	}, 0)
	return end, ok && len(b.Portal) == 0
}

// peekBatchEnd reports whether the messages up to Sync just bind the unnamed portal and execute it once. If so, it has
// decoded the Bind into b, and end describes what follows. If parsed is true, the present message m is the Parse of the
// unnamed statement. Otherwise m is the Bind. peekBatchEnd consumes nothing. It may wait for the messages, which is
// safe since a client can expect no answer before its Flush or Sync.
func (in *input) peekBatchEnd(m wire.Message, parsed bool, b *wire.Binding) (end batchEnd, ok bool, err error) {
	offset := 0
	if parsed {
		if m, err = in.peek(0); err != nil {
			return end, false, err
		}
		offset = len(m)
	}
	if m.Kind() != wire.Bind || !b.Decode(m) || len(b.Portal) > 0 || parsed && len(b.Statement) > 0 {
		return end, false, nil
	}
	return executionIn(in.peek, offset)
}

// executionIn reports whether the messages from offset on are an optional Describe and an Execute of the unnamed
// portal, and then Sync. If so, end describes them. peek returns the message at an offset of the unread input.
func executionIn(peek func(offset int) (wire.Message, error), offset int) (end batchEnd, ok bool, err error) {
	m, err := peek(offset)
	if err == nil && m.Kind() == wire.Describe && bytes.Equal(m[wire.HeaderSize:], []byte{wire.OfPortal, 0}) {
		end.describes = true
		offset = offset + len(m)
		m, err = peek(offset)
	}
	if err != nil || m.Kind() != wire.Execute {
		return end, false, err
	}
	body := m.Body()
	portal := body.Text()
	end.limit = body.Uint32()
	end.offset = offset + len(m)
	if !body.Whole() || len(portal) > 0 {
		return end, false, nil
	}
	m, err = peek(end.offset)
	return end, err == nil && m.Kind() == wire.Sync, err
}
