package pgwire

import "ringside/internal/evloop"

const (
	// maxUnread is how much input may wait for a busy worker before the client's socket is paused.
	maxUnread = 256 << 10
	// maxHeld is how much output is held back before the client gets it.
	maxHeld = 32 << 10
	// maxSpareBuffer is the largest buffer that an idle worker keeps.
	maxSpareBuffer = 64 << 10
)

// input is what a client has sent. Messages that were read stay in it until discardRead, so that a batch can be
// repeated.
type input struct {
	buf  []byte
	read int
}

func (in *input) unread() []byte { return in.buf[in.read:] }

// discardRead frees the space of the messages that were read, which become invalid. It moves each byte at most once
// on average.
func (in *input) discardRead() {
	if unread := in.unread(); len(unread) <= in.read {
		in.buf, in.read = in.buf[:copy(in.buf, unread)], 0
	}
}

// output holds a client's replies back, as a server's send buffer does. What the client has not seen can be dropped
// when a batch is repeated. The last message is always held, so that CommandComplete waits for the commit.
type output struct {
	conn *evloop.Conn
	sent *uint64
	held []byte
	// pending is the CommandComplete of a Query's statement, which a failed commit takes back.
	pending []byte
	seen    bool // output was released since the worker last cleared this
}

// confirm makes the pending message part of the output.
func (out *output) confirm() {
	out.held, out.pending = append(out.held, out.pending...), out.pending[:0]
}

func (out *output) write(m message) {
	out.confirm()
	if len(out.held)+len(m) > maxHeld {
		out.release()
	}
	out.held = append(out.held, m...)
}

// writeEmpty writes a message that has no body.
func (out *output) writeEmpty(kind byte) {
	var header [headerSize]byte
	out.write(appendHeader(header[:0], kind, 0))
}

func (out *output) writeComplete(tag string) {
	var space [32]byte
	out.write(appendTextMessage(space[:0], msgCommandComplete, tag))
}

// pass gives the client what is held and then p, which may be a part of a message.
func (out *output) pass(p []byte) {
	out.release()
	out.conn.Write(p)
	*out.sent += uint64(len(p))
	out.seen = true
}

func (out *output) release() {
	if len(out.held) > 0 {
		out.conn.Write(out.held)
		*out.sent += uint64(len(out.held))
		out.held, out.seen = out.held[:0], true
	}
}

// spare empties a buffer for its next use, unless it is too large to keep.
func spare(buf []byte) []byte {
	if cap(buf) > maxSpareBuffer {
		return nil
	}
	return buf[:0]
}
