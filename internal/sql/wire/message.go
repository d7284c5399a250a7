package wire

import (
	"bytes"
	"encoding/binary"
)

// The types of the messages that clients send.
const (
	Bind         = 'B'
	Close        = 'C'
	CopyData     = 'd'
	CopyDone     = 'c'
	CopyFail     = 'f'
	Describe     = 'D'
	Execute      = 'E'
	Flush        = 'H'
	FunctionCall = 'F'
	Parse        = 'P'
	Query        = 'Q'
	Sync         = 'S'
	Terminate    = 'X'
)

// The types of the messages that servers send. CopyData and CopyDone are the same in both directions.
const (
	BindComplete         = '2'
	CloseComplete        = '3'
	CommandComplete      = 'C'
	CopyIn               = 'G'
	CopyOut              = 'H'
	DataRow              = 'D'
	EmptyQuery           = 'I'
	Error                = 'E'
	NoData               = 'n'
	Notice               = 'N'
	Notification         = 'A'
	ParameterDescription = 't'
	ParameterStatus      = 'S'
	ParseComplete        = '1'
	PortalSuspended      = 's'
	Ready                = 'Z'
	RowDescription       = 'T'
)

// What Describe and Close refer to.
const (
	OfStatement = 'S'
	OfPortal    = 'P'
)

// The states of a session in ReadyForQuery.
const (
	StatusIdle   = 'I'
	StatusOpen   = 'T'
	StatusFailed = 'E'
)

// HeaderSize covers a message's type and length.
const HeaderSize = 5

// Message is one whole message, with its header.
type Message []byte

// Kind returns the message's type.
func (m Message) Kind() byte { return m[0] }

// Body returns a reader of what follows the header.
func (m Message) Body() Fields { return Fields{Rest: m[HeaderSize:]} }

// Values appends the values of a DataRow to dst; NULL is nil.
func (m Message) Values(dst [][]byte) [][]byte {
	body := m.Body()
	return body.Values(dst)
}

// Size returns the size of the message whose header begins in. It is below HeaderSize if the length is invalid.
func Size(in []byte) int { return 1 + int(int32(binary.BigEndian.Uint32(in[1:]))) }

// Fields reads the body of a message. Reading past its end gives zero values, and Whole is false from then on.
type Fields struct {
	Rest  []byte
	short bool
}

// Whole reports whether the body had exactly the fields that were read.
func (f *Fields) Whole() bool { return !f.short && len(f.Rest) == 0 }

// Bytes reads n bytes.
func (f *Fields) Bytes(n int) []byte {
	if n < 0 || n > len(f.Rest) {
		f.Rest, f.short = nil, true
		return nil
	}
	taken := f.Rest[:n:n]
	f.Rest = f.Rest[n:]
	return taken
}

// Text reads a string, and skips the zero byte that ends it.
func (f *Fields) Text() []byte {
	text := f.Bytes(bytes.IndexByte(f.Rest, 0))
	f.Bytes(1)
	return text
}

func (f *Fields) number(size int) (n uint32) {
	for _, b := range f.Bytes(size) {
		n = n<<8 | uint32(b)
	}
	return n
}

// Byte reads one byte.
func (f *Fields) Byte() byte { return byte(f.number(1)) }

// Count reads an unsigned number of two bytes.
func (f *Fields) Count() int { return int(f.number(2)) }

// Uint32 reads a number of four bytes.
func (f *Fields) Uint32() uint32 { return f.number(4) }

// Value reads a value that follows its size; NULL is nil.
func (f *Fields) Value() []byte {
	if size := int32(f.Uint32()); size != -1 {
		return f.Bytes(int(size))
	}
	return nil
}

// Values appends a counted list of values to dst.
func (f *Fields) Values(dst [][]byte) [][]byte {
	for n := f.Count(); n > 0 && !f.short; n-- {
		dst = append(dst, f.Value())
	}
	return dst
}

// Formats appends a counted list of format codes to dst.
func (f *Fields) Formats(dst []int16) []int16 {
	for n := f.Count(); n > 0 && !f.short; n-- {
		dst = append(dst, int16(f.Count()))
	}
	return dst
}

// Types appends a counted list of type OIDs to dst.
func (f *Fields) Types(dst []uint32) []uint32 {
	for n := f.Count(); n > 0 && !f.short; n-- {
		dst = append(dst, f.Uint32())
	}
	return dst
}

// Column is a field of a RowDescription.
type Column struct {
	Name []byte
	OID  uint32
}

// WithoutTables returns a copy of a RowDescription that does not say which tables its columns come from. It returns nil
// for nil.
func WithoutTables(description Message) Message {
	if description == nil {
		return nil
	}
	description = bytes.Clone(description)
	body := description.Body()
	for range body.Count() {
		body.Text()
		clear(body.Bytes(6))
		body.Bytes(12) // type, size, modifier and format
	}
	return description
}

// ColumnsOf returns the fields of a RowDescription, which they alias.
func ColumnsOf(description Message) (columns []Column) {
	body := description.Body()
	for range body.Count() {
		name := body.Text()
		body.Bytes(6) // the table and its column
		columns = append(columns, Column{Name: name, OID: body.Uint32()})
		body.Bytes(8) // size, modifier and format
	}
	return columns
}
