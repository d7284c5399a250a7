package pgwire

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"
)

// maxBuffered is how many bytes of unread rows a cursor holds before its session's socket is paused.
const maxBuffered = 256 << 10

// request is a statement that the engine runs for a client's.
type request struct {
	sql       string
	types     []uint32 // of its parameters, as the home shard knows them
	arguments []byte   // what follows the names in Bind: see arguments.request
	fetch     int      // rows for each Execute; 0: all at once, and the session can do nothing else meanwhile
}

// column is a field of a RowDescription.
type column struct {
	name []byte
	oid  uint32
}

// cursor reads the answer to a request. It holds a bounded number of rows, unless the worker awaits its session.
type cursor struct {
	be     *backend
	portal string // empty once it is closed
	fetch  int

	types       []uint32 // of the parameters, if a statement was described
	columns     []column
	description message // the RowDescription; nil if the statement returns no rows
	nested      []nestedColumn

	rows      []byte // DataRow or CopyData messages
	read      int    // bytes of them
	suspended bool   // the session has sent fetch rows, and waits for Execute
	done      bool   // it has sent all
	tag       string
	ignored   bool // further rows are dropped
}

// open sends a request to one of the transaction's sessions, and waits for nothing unless it has types of a user.
func (x *execution) open(be *backend, r request) (*cursor, error) {
	types, err := x.worker().typesOn(be, r.types)
	if err != nil {
		return nil, err
	}
	be.engine.lastPortal++
	c := &cursor{be: be, portal: ownPortal + "_" + strconv.FormatUint(be.engine.lastPortal, 10), fetch: r.fetch}
	x.cursors = append(x.cursors, c)
	be.parseUnnamed(&statement{sql: []byte(r.sql), types: types}, discard)
	out := appendBind(be.conn.Out(128+len(r.arguments)), c.portal, "", r.arguments)
	be.conn.SetOut(appendReference(out, msgDescribe, ofPortal, c.portal))
	be.expect(reply{to: msgBind, use: discard})
	be.expect(reply{to: msgDescribe, use: stream, cursor: c})
	c.execute()
	return c, nil
}

// describe sends Describe for a statement of the session. The cursor has the answer once the session is awaited.
func (be *backend) describe(name string) *cursor {
	c := &cursor{be: be, done: true}
	be.conn.SetOut(appendReference(be.conn.Out(32), msgDescribe, ofStatement, name))
	be.expect(reply{to: msgDescribe, use: stream, cursor: c})
	return c
}

func (c *cursor) execute() {
	be := c.be
	out := appendExecute(be.conn.Out(64), c.portal)
	binary.BigEndian.PutUint32(out[len(out)-4:], uint32(c.fetch))
	be.conn.SetOut(out)
	be.expect(reply{to: msgExecute, use: stream, cursor: c})
	if c.suspended = false; c.fetch == 0 {
		c.closePortal()
	}
	be.sync()
}

func (c *cursor) closePortal() {
	if c.portal != "" {
		c.be.conn.SetOut(appendReference(c.be.conn.Out(32), msgClose, ofPortal, c.portal))
		c.be.expect(reply{to: msgClose, use: discard})
		c.portal = ""
	}
}

// take is given each message of the answer.
func (c *cursor) take(m message) {
	switch body := m.body(); m.kind() {
	case msgDataRow, msgCopyData:
		if c.ignored {
			return
		}
		if c.rows = append(c.rows, m...); c.buffered() > maxBuffered && !c.be.awaited {
			c.be.paused = true
			c.be.conn.PauseRead()
		}
	case msgParameterDescription:
		c.types = body.types(nil)
	case msgRowDescription:
		c.description = bytes.Clone(m)
		c.columns = columnsOf(c.description)
	case msgCopyIn:
		c.be.copying = true
	case msgPortalSuspended:
		c.suspended = true
	case msgCommandComplete:
		c.done, c.tag = true, string(body.text())
	}
}

func columnsOf(description message) (columns []column) {
	body := description.body()
	for range body.count() {
		name := body.text()
		body.bytes(6) // the table and its column
		columns = append(columns, column{name: name, oid: body.uint32()})
		body.bytes(8) // size, modifier and format
	}
	return columns
}

func (be *backend) resume() {
	if be.paused {
		be.paused = false
		be.conn.ResumeRead()
	}
}

func (c *cursor) buffered() int { return len(c.rows) - c.read }

// unread iterates over the rows that have arrived, and leaves them to pop.
func (c *cursor) unread(yield func(message) bool) {
	for rest := c.rows[c.read:]; len(rest) > 0; {
		size := messageSize(rest)
		if !yield(rest[:size]) {
			return
		}
		rest = rest[size:]
	}
}

func (c *cursor) bufferedRows() (n int) {
	for range c.unread {
		n++
	}
	return n
}

// ready reports whether pop has a row, or the answer has ended. If not, it sees to it that more arrives.
func (c *cursor) ready() bool {
	if c.buffered() > 0 || c.done {
		return true
	}
	if c.be.resume(); c.suspended {
		c.execute()
	}
	return false
}

// pop returns the next row that has arrived, or nil. The row is valid until the next call.
func (c *cursor) pop() message {
	if c.read >= c.buffered() {
		c.rows, c.read = c.rows[:copy(c.rows, c.rows[c.read:])], 0
	}
	if c.buffered() == 0 {
		return nil
	}
	row := c.rows[c.read:]
	row = row[:messageSize(row)]
	c.read += len(row)
	return row
}

// next waits for a cursor's next row, which is valid until the next call. It returns nil after the last.
func (x *execution) next(c *cursor) (message, error) {
	if c.buffered() == 0 {
		if err := x.waitFor(c.ready); err != nil {
			return nil, err
		}
	}
	return c.pop(), nil
}

// count returns the number at the end of the cursor's tag, as in INSERT 0 5.
func (c *cursor) count() int64 {
	n, _ := strconv.ParseInt(c.tag[strings.LastIndexByte(c.tag, ' ')+1:], 10, 64) // a tag without one counts none
	return n
}

// arguments are the parameters of a request.
type arguments struct {
	types   []uint32
	formats []int16
	values  [][]byte
}

// The formats of values.
const (
	textFormat   = 0
	binaryFormat = 1
)

// add appends a parameter, and returns how SQL names it. Copies of a are not changed.
func (a *arguments) add(oid uint32, format int16, value []byte) string {
	a.types, a.formats = append(slices.Clip(a.types), oid), append(slices.Clip(a.formats), format)
	a.values = append(slices.Clip(a.values), value)
	return "$" + strconv.Itoa(len(a.values))
}

// request returns sql with these parameters. results are the formats of its columns: none, one for all, or one each.
func (a arguments) request(sql string, results []int16) request {
	out := appendFormats(nil, a.formats)
	out = appendValues(out, a.values)
	return request{sql: sql, types: a.types, arguments: appendFormats(out, results)}
}

func appendFormats(dst []byte, formats []int16) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(formats)))
	for _, format := range formats {
		dst = binary.BigEndian.AppendUint16(dst, uint16(format))
	}
	return dst
}

// appendValues appends a counted list of values, in which nil is NULL.
func appendValues(dst []byte, values [][]byte) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(values)))
	for _, value := range values {
		dst = appendValue(dst, value)
	}
	return dst
}

func appendValue(dst, value []byte) []byte {
	if value == nil {
		return append(dst, 0xff, 0xff, 0xff, 0xff)
	}
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(value))), value...)
}

// eachFormat returns n formats for a list that has none, one for all, or one each.
func eachFormat(formats []int16, n int) []int16 {
	each := make([]int16, n)
	for i := range each {
		if len(formats) > 0 {
			each[i] = formats[min(i, len(formats)-1)]
		}
	}
	return each
}
