package wire

import "github.com/jackc/pgx/v5/pgconn"

const (
	// maxHeld is how much output is held back before the client gets it.
	maxHeld = 32 << 10
	// maxWithheld bounds what Withhold keeps.
	maxWithheld = 1 << 20
	// MaxSpare is the largest buffer that is kept for another client.
	MaxSpare = 64 << 10
)

// Writer is a client's connection. Write copies p, and never blocks.
type Writer interface{ Write(p []byte) }

// Watcher is told of each message that ends the answer to a Parse, a Bind, an Execute or a statement of a Query, when
// it is added to an Output. rows is the number in a CommandComplete.
type Watcher interface{ Answered(kind byte, rows uint64) }

// Output holds a client's replies back, as a server's send buffer does. What the client has not seen can be dropped
// when a batch is repeated. The last message is always held, so that CommandComplete waits for the commit.
type Output struct {
	Watcher Watcher // may be nil; Reset clears it

	to   Writer
	sent *uint64
	held []byte
	// pending is the CommandComplete of a statement, which a failed commit takes back.
	pending []byte
	seen    bool // output was released since Mark
	capture *Capture
	// While withholds is set, held[from:] and pending are the answer to a statement that may yet be undone.
	withholds bool
	from      int
}

// Reset empties out, and gives it a client. It adds the bytes that it writes to sent.
func (out *Output) Reset(to Writer, sent *uint64) {
	*out = Output{to: to, sent: sent, held: Spare(out.held), pending: out.pending[:0]}
}

// Write adds a message.
func (out *Output) Write(m Message) {
	out.Confirm()
	if !out.WouldWithhold(len(m)) {
		out.Admit()
	}
	if len(out.held)+len(m) > maxHeld {
		out.Release()
	}
	out.held = append(out.held, m...)
	out.watch(m)
}

// WriteRow is Write for a DataRow or a CopyData. It passes a large one on, since a copy would outlast the row's
// reservation of memory. In Write that would make every caller's buffer escape to the heap.
func (out *Output) WriteRow(row Message) {
	if len(row) <= maxWithheld {
		out.Write(row)
		return
	}
	out.Confirm()
	out.Admit()
	out.Pass(row)
}

func (out *Output) watch(m Message) {
	if out.Watcher == nil || out.withholds || len(m) < HeaderSize {
		return
	}
	switch kind := m.Kind(); kind {
	case CommandComplete:
		var rows uint64
		for i, unit := len(m)-2, uint64(1); i >= HeaderSize && '0' <= m[i] && m[i] <= '9'; i, unit = i-1, 10*unit {
			rows += unit * uint64(m[i]-'0')
		}
		out.Watcher.Answered(kind, rows)
	case ParseComplete, BindComplete, PortalSuspended, EmptyQuery:
		out.Watcher.Answered(kind, 0)
	}
}

// WriteEmpty adds a message that has no body.
func (out *Output) WriteEmpty(kind byte) {
	var header [HeaderSize]byte
	out.Write(AppendHeader(header[:0], kind, 0))
}

// WriteComplete adds a CommandComplete.
func (out *Output) WriteComplete(tag string) {
	var space [32]byte
	out.Write(AppendTextMessage(space[:0], CommandComplete, tag))
}

// WriteReport adds an error or a notice. A CommandComplete stays pending behind it.
func (out *Output) WriteReport(severity string, report *pgconn.PgError) {
	out.held = AppendReport(out.held, severity, report)
}

// Pend adds a CommandComplete that stands only once Confirm or a further message follows.
func (out *Output) Pend(complete Message) {
	out.Confirm()
	out.pending = append(out.pending, complete...)
	out.watch(complete)
}

// PendComplete is Pend for a tag.
func (out *Output) PendComplete(tag string) {
	out.Confirm()
	out.pending = AppendTextMessage(out.pending, CommandComplete, tag)
	out.watch(out.pending)
}

// Confirm makes the pending message part of the output.
func (out *Output) Confirm() {
	out.held, out.pending = append(out.held, out.pending...), out.pending[:0]
}

// TakePending drops the pending message, and returns it. It is valid until the next one.
func (out *Output) TakePending() (complete Message) {
	complete, out.pending = out.pending, out.pending[:0]
	return complete
}

// Pass gives the client what is held and then p, which may be a part of a message.
func (out *Output) Pass(p []byte) {
	out.capture.spoil()
	out.Release()
	out.to.Write(p)
	*out.sent += uint64(len(p))
	out.seen = true
}

// Release gives the client what is held.
func (out *Output) Release() {
	free := out.held
	if out.withholds {
		free = free[:out.from]
	}
	if len(free) > 0 {
		out.capture.take(free)
		out.to.Write(free)
		*out.sent += uint64(len(free))
		out.held, out.from, out.seen = out.held[:copy(out.held, out.held[len(free):])], 0, true
	}
}

// Holds reports whether Release would write something.
func (out *Output) Holds() bool { return len(out.held) > 0 }

// Mark begins a stretch of output that Retract can drop, unless Seen is true by then.
func (out *Output) Mark() { out.seen = false }

// Seen reports whether the client was given anything since Mark.
func (out *Output) Seen() bool { return out.seen }

// Retract drops what the client has not been given.
func (out *Output) Retract() {
	out.capture.spoil()
	out.held, out.pending, out.withholds = out.held[:0], out.pending[:0], false
}

// Withhold keeps the messages that follow from the client until Admit or Withdraw, or until they are too many.
func (out *Output) Withhold() {
	if !out.withholds {
		out.Confirm()
		out.withholds, out.from = true, len(out.held)
	}
}

// Withholds reports whether Withdraw would take back all since Withhold.
func (out *Output) Withholds() bool { return out.withholds }

// WouldWithhold reports whether a further message of this size would be withheld.
func (out *Output) WouldWithhold(size int) bool {
	return out.withholds && len(out.held)+size <= maxWithheld
}

// Admit makes the withheld messages part of the output.
func (out *Output) Admit() {
	if !out.withholds {
		return
	}
	out.withholds = false
	for rest := out.held[out.from:]; len(rest) > 0; rest = rest[Size(rest):] {
		out.watch(rest[:Size(rest)])
	}
	out.watch(out.pending)
}

// Withdraw drops the withheld messages.
func (out *Output) Withdraw() {
	if out.withholds {
		out.held, out.pending, out.withholds = out.held[:out.from], out.pending[:0], false
	}
}

// Spare empties a buffer for its next use, unless it is too large to keep.
func Spare(buf []byte) []byte {
	if cap(buf) > MaxSpare {
		return nil
	}
	return buf[:0]
}
