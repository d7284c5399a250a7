package exec

import (
	"bytes"
	"strconv"
	"strings"

	"ringside/internal/sql/wire"
)

// maxBuffered is how many bytes of unread rows a cursor holds before its source pauses.
const maxBuffered = 256 << 10

// Source is where the answer of a Cursor comes from: a portal in a session.
type Source interface {
	// Execute asks a suspended portal for more rows.
	Execute(rows int)
	// Resume ends a pause for which Cursor.Take has asked.
	Resume()
	// Running reports whether the session owes an answer, and has not been asked to cancel.
	Running() bool
	Cancel()
	// Close frees the portal, if it is open.
	Close()
}

// Cursor reads the answer to a request. It holds a bounded number of rows, unless its session is being settled.
type Cursor struct {
	shard  string
	source Source
	fetch  int

	types       []uint32 // of the parameters, if a statement was described
	columns     []wire.Column
	description wire.Message // the RowDescription; nil if the statement returns no rows
	described   bool

	rows      []byte // DataRow or CopyData messages
	read      int    // bytes of them
	suspended bool   // the session has sent fetch rows, and waits for Execute
	done      bool   // it has sent all
	tag       string
	hadRows   bool
	ignored   bool // further rows are dropped
}

// NewCursor returns the cursor of a request that asks for fetch rows at a time; 0: all.
func NewCursor(shard string, source Source, fetch int) *Cursor {
	return &Cursor{shard: shard, source: source, fetch: fetch}
}

// Take is given each message of the answer, and keeps none. It reports whether the source should pause.
func (c *Cursor) Take(m wire.Message) (full bool) {
	switch body := m.Body(); m.Kind() {
	case wire.DataRow, wire.CopyData:
		c.hadRows = true
		if !c.ignored {
			if len(m) > maxBuffered && len(m) > cap(c.rows)-len(c.rows) { // a larger buffer needs no rows that are read
				c.rows, c.read = c.rows[c.read:], 0
			}
			c.rows = append(c.rows, m...)
			return c.buffered() > maxBuffered
		}
	case wire.ParameterDescription:
		c.types = body.Types(nil)
	case wire.RowDescription:
		c.description, c.described = bytes.Clone(m), true
		c.columns = wire.ColumnsOf(c.description)
	case wire.NoData:
		c.described = true
	case wire.PortalSuspended:
		c.suspended = true
	case wire.CommandComplete:
		c.done, c.tag = true, string(body.Text())
	}
	return false
}

func (c *Cursor) execute() {
	c.suspended = false
	c.source.Execute(c.fetch)
}

func (c *Cursor) buffered() int { return len(c.rows) - c.read }

// unread iterates over the rows that have arrived, and leaves them to pop.
func (c *Cursor) unread(yield func(wire.Message) bool) {
	for rest := c.rows[c.read:]; len(rest) > 0; {
		size := wire.Size(rest)
		if !yield(rest[:size]) {
			return
		}
		rest = rest[size:]
	}
}

func (c *Cursor) bufferedRows() (n int) {
	for range c.unread {
		n++
	}
	return n
}

// ready reports whether pop has a row, or the answer has ended. If not, it sees to it that more arrives.
func (c *Cursor) ready() bool {
	if c.buffered() > 0 || c.done {
		return true
	}
	if c.source.Resume(); c.suspended {
		c.execute()
	}
	return false
}

// pop returns the next row that has arrived, or nil. The row is valid until the next call.
func (c *Cursor) pop() wire.Message {
	if c.read >= c.buffered() {
		c.rows, c.read = c.rows[:copy(c.rows, c.rows[c.read:])], 0
	}
	if c.buffered() == 0 {
		return nil
	}
	row := c.rows[c.read:]
	row = row[:wire.Size(row)]
	c.read += len(row)
	return row
}

// count returns the number at the end of the cursor's tag, as in INSERT 0 5.
func (c *Cursor) count() int64 {
	n, _ := strconv.ParseInt(c.tag[strings.LastIndexByte(c.tag, ' ')+1:], 10, 64) // a tag without one counts none
	return n
}

// Unread returns the bytes of the rows that the cursor holds.
func (c *Cursor) Unread() int { return c.buffered() }

// Ignored reports whether the cursor drops its rows.
func (c *Cursor) Ignored() bool { return c.ignored }

// Ignore drops the rows that are still to come.
func (c *Cursor) Ignore() { c.ignored = true }
