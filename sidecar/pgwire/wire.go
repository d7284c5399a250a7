package pgwire

import (
	"bytes"
	"encoding/binary"

	"ringside/internal/sql/bind"
)

// The types of the messages that clients send.
const (
	msgBind         = 'B'
	msgClose        = 'C'
	msgCopyData     = 'd'
	msgCopyDone     = 'c'
	msgCopyFail     = 'f'
	msgDescribe     = 'D'
	msgExecute      = 'E'
	msgFlush        = 'H'
	msgFunctionCall = 'F'
	msgParse        = 'P'
	msgQuery        = 'Q'
	msgSync         = 'S'
	msgTerminate    = 'X'
)

// The types of the messages that servers send. CopyData is the same in both directions.
const (
	msgBindComplete         = '2'
	msgCloseComplete        = '3'
	msgCommandComplete      = 'C'
	msgCopyIn               = 'G'
	msgDataRow              = 'D'
	msgEmptyQuery           = 'I'
	msgError                = 'E'
	msgNoData               = 'n'
	msgNotice               = 'N'
	msgNotification         = 'A'
	msgParameterDescription = 't'
	msgParameterStatus      = 'S'
	msgParseComplete        = '1'
	msgPortalSuspended      = 's'
	msgReady                = 'Z'
	msgRowDescription       = 'T'
)

// What Describe and Close refer to.
const (
	ofStatement = 'S'
	ofPortal    = 'P'
)

// The states of a session in ReadyForQuery.
const (
	statusIdle   = 'I'
	statusOpen   = 'T'
	statusFailed = 'E'
)

// headerSize covers a message's type and length.
const headerSize = 5

// message is one whole message, with its header.
type message []byte

func (m message) kind() byte   { return m[0] }
func (m message) body() fields { return fields{rest: m[headerSize:]} }

// messageSize returns the size of the message whose header begins in. It is below headerSize if the length is invalid.
func messageSize(in []byte) int { return 1 + int(int32(binary.BigEndian.Uint32(in[1:]))) }

// fields reads the body of a message. Reading past its end gives zero values and sets short.
type fields struct {
	rest  []byte
	short bool
}

// whole reports whether the body had exactly the fields that were read.
func (f *fields) whole() bool { return !f.short && len(f.rest) == 0 }

func (f *fields) bytes(n int) []byte {
	if n < 0 || n > len(f.rest) {
		f.rest, f.short = nil, true
		return nil
	}
	taken := f.rest[:n:n]
	f.rest = f.rest[n:]
	return taken
}

func (f *fields) text() []byte {
	text := f.bytes(bytes.IndexByte(f.rest, 0))
	f.bytes(1)
	return text
}

func (f *fields) number(size int) (n uint32) {
	for _, b := range f.bytes(size) {
		n = n<<8 | uint32(b)
	}
	return n
}

func (f *fields) byte() byte     { return byte(f.number(1)) }
func (f *fields) count() int     { return int(f.number(2)) }
func (f *fields) uint32() uint32 { return f.number(4) }

// values appends a counted list of values to dst; NULL is nil.
func (f *fields) values(dst [][]byte) [][]byte {
	for n := f.count(); n > 0 && !f.short; n-- {
		var value []byte
		if size := int32(f.uint32()); size != -1 {
			value = f.bytes(int(size))
		}
		dst = append(dst, value)
	}
	return dst
}

// formats appends a counted list of format codes to dst.
func (f *fields) formats(dst []int16) []int16 {
	for n := f.count(); n > 0 && !f.short; n-- {
		dst = append(dst, int16(f.count()))
	}
	return dst
}

// types appends a counted list of type OIDs to dst.
func (f *fields) types(dst []uint32) []uint32 {
	for n := f.count(); n > 0 && !f.short; n-- {
		dst = append(dst, f.uint32())
	}
	return dst
}

// binding is a Bind message taken apart. It aliases the message.
type binding struct {
	portal, statement []byte
	arguments         []byte // all that follows the two names
	params            bind.Params
	resultFormats     []int16
}

// decode fills b, reusing its memory, and reports whether m is well formed.
func (b *binding) decode(m message) bool {
	f := m.body()
	b.portal, b.statement = f.text(), f.text()
	b.arguments = f.rest
	b.params.Formats = f.formats(b.params.Formats[:0])
	b.params.Values = f.values(b.params.Values[:0])
	b.resultFormats = f.formats(b.resultFormats[:0])
	return f.whole() && (len(b.params.Formats) <= 1 || len(b.params.Formats) == len(b.params.Values))
}

type text interface{ ~string | ~[]byte }

func appendHeader(dst []byte, kind byte, bodySize int) []byte {
	return binary.BigEndian.AppendUint32(append(dst, kind), uint32(bodySize+headerSize-1))
}

func appendText[T text](dst []byte, s T) []byte { return append(append(dst, s...), 0) }

// appendTextMessage appends a message whose body is one string.
func appendTextMessage[T text](dst []byte, kind byte, s T) []byte {
	return appendText(appendHeader(dst, kind, len(s)+1), s)
}

func appendTypes(dst []byte, types []uint32) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(types)))
	for _, oid := range types {
		dst = binary.BigEndian.AppendUint32(dst, oid)
	}
	return dst
}

func appendParse(dst []byte, name string, sql []byte, types []uint32) []byte {
	dst = appendHeader(dst, msgParse, len(name)+1+len(sql)+1+2+4*len(types))
	return appendTypes(appendText(appendText(dst, name), sql), types)
}

func appendBind[T text](dst []byte, portal T, statement string, arguments []byte) []byte {
	dst = appendHeader(dst, msgBind, len(portal)+1+len(statement)+1+len(arguments))
	return append(appendText(appendText(dst, portal), statement), arguments...)
}

// appendExecute appends an Execute without a limit on rows.
func appendExecute(dst []byte, portal string) []byte {
	return append(appendText(appendHeader(dst, msgExecute, len(portal)+1+4), portal), 0, 0, 0, 0)
}

// appendReference appends a Describe or a Close.
func appendReference(dst []byte, kind, of byte, name string) []byte {
	return appendText(append(appendHeader(dst, kind, 1+len(name)+1), of), name)
}

// appendArguments appends what follows the names in a Bind whose parameters and results are all binary.
func appendArguments(dst []byte, values ...[]byte) []byte {
	dst = binary.BigEndian.AppendUint16(append(dst, 0, 1, 0, 1), uint16(len(values)))
	for _, value := range values {
		dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(value))), value...)
	}
	return append(dst, 0, 1, 0, 1)
}

// The OIDs of the types that the endpoint's own statements use.
const (
	oidBytea      = 17
	oidInt4       = 23
	oidText       = 25
	oidOID        = 26
	oidByteaArray = 1001
	oidVarbit     = 1562
	// firstUserOID is the lowest OID of a type that is not built in. Those differ from shard to shard.
	firstUserOID = 16384
)

// binaryArray encodes a one-dimensional array without NULLs.
func binaryArray[T text](elementType uint32, elements []T) []byte {
	var array []byte
	for _, n := range []uint32{1, 0, elementType, uint32(len(elements)), 1} { // dimensions, flags, type, length, base
		array = binary.BigEndian.AppendUint32(array, n)
	}
	for _, element := range elements {
		array = append(binary.BigEndian.AppendUint32(array, uint32(len(element))), element...)
	}
	return array
}
