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
	// maxUnread is how much input may wait for a busy worker before the client's socket is paused.
	maxUnread = 256 << 10
	// maxRepeatable is how much input is kept so that a batch can be repeated, unless it is one message.
	maxRepeatable = 1 << 20
	// copiesOfInput is how often a message may be in memory at once: as it has arrived, as a statement or the
	// arguments of an execution, and on its way to a shard.
	copiesOfInput = 3
)

var errMalformed = sqlerr.Refuse(sqlerr.ProtocolViolation, "", "invalid message format")

// input is what a client has sent. Messages that were read stay in it until discardRead, so that a batch can be
// repeated.
type input struct {
	c       *client
	buf     []byte
	read    int
	awaited bool // the worker waits for more
}

func (in *input) unread() []byte { return in.buf[in.read:] }

// discardRead frees the space of the messages that were read, which become invalid. It moves each byte at most once
// on average.
func (in *input) discardRead() {
	if unread := in.unread(); len(unread) <= in.read {
		in.buf = in.buf[:copy(in.buf, unread)]
		in.read = 0
	}
}

// trim frees the input that the batch will not read again.
func (in *input) trim(b *txn.Batch) {
	if in.read > maxRepeatable {
		b.Unmark()
	}
	if !b.Repeatable() {
		in.discardRead()
	}
}

// peek waits for the message that begins offset bytes into the unread input. It returns early with an error of the
// transaction's session, since the client may be waiting to be told.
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

// frame returns the message at an offset of the unread input, or nil if it is incomplete. After a bad length no later
// message can be found, so the client is disconnected.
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

// makeRoom reserves the memory for a large message that has begun to arrive, and reports whether that has taken time,
// in which more may have come.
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
	} else if end > cap(in.buf) { // growing by steps would leave several times its size as garbage
		in.buf = append(make([]byte, 0, end+maxUnread), in.buf...)
	}
	return len(in.buf) != had
}

// shrink frees a large buffer after its batch, and reports whether it has.
func (in *input) shrink() bool {
	if cap(in.buf) < 2*maxRepeatable || len(in.unread()) > maxRepeatable {
		return false
	}
	in.buf = bytes.Clone(in.unread())
	in.read = 0
	return true
}

// await waits for more of the message at an offset of the unread input. It disconnects a client that will send none.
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

// peekBind decodes into b the Bind that follows a Parse, if there is one, so that the Parse goes to the right shard at
// once. Waiting for the next message is safe: a client gets no answer before its Flush or Sync.
func (in *input) peekBind(name []byte, b *wire.Binding) (found bool, err error) {
	m, err := in.peek(0)
	if err == nil && m.Kind() == wire.Describe {
		m, err = in.peek(len(m))
	}
	return err == nil && m.Kind() == wire.Bind && b.Decode(m) && bytes.Equal(b.Statement, name), err
}

// batchEnd is the messages between a Bind and Sync.
type batchEnd struct {
	describes bool
	limit     uint32 // of Execute
	offset    int    // of the Sync in the unread input
}

// endsWith reports whether a statement of a Query, or else that of the Bind b, is fetched at once and ends its batch.
// It does not wait, and reports false unless that is certain from what has arrived.
func (in *input) endsWith(b *wire.Binding) bool {
	end, ok := in.arrivedEnd(b)
	return ok && end.limit == 0
}

// runsOnce is endsWith for a statement that may be fetched only in part.
func (in *input) runsOnce(b *wire.Binding) bool {
	_, ok := in.arrivedEnd(b)
	return ok
}

func (in *input) arrivedEnd(b *wire.Binding) (batchEnd, bool) {
	if b == nil {
		return batchEnd{}, true
	}
	end, ok, _ := executionIn(func(offset int) (wire.Message, error) { // the only error is that below
		if m := in.frame(offset); m != nil {
			return m, nil
		}
		return nil, io.ErrUnexpectedEOF
	}, 0)
	return end, ok && len(b.Portal) == 0
}

// peekBatchEnd reports whether the rest of the batch binds the unnamed portal, into b, and runs it once. parsed says
// that the present message is the Parse of the unnamed statement; otherwise it is the Bind, m. It may wait, for the
// reason that peekBind gives.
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
	if end.limit, end.offset = body.Uint32(), offset+len(m); !body.Whole() || len(portal) > 0 {
		return end, false, nil
	}
	m, err = peek(end.offset)
	return end, err == nil && m.Kind() == wire.Sync, err
}
