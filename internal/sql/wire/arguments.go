package wire

import (
	"encoding/binary"
	"slices"
	"strconv"

	"ringside/internal/sql/bind"
)

// The formats of values.
const (
	TextFormat   = 0
	BinaryFormat = 1
)

// The OIDs of the types that the SQL port's own statements use.
const (
	OIDBytea       = 17
	OIDInt8        = 20
	OIDInt4        = 23
	OIDText        = 25
	OIDOID         = 26
	OIDByteaArray  = 1001
	OIDTimestamptz = 1184
	OIDVarbit      = 1562
	// FirstUserOID is the lowest OID of a type that is not built in. Those differ from shard to shard.
	FirstUserOID = 16384
)

// IsUserType reports whether a type is not built in.
func IsUserType(oid uint32) bool { return oid >= FirstUserOID }

// Binding is a Bind message taken apart. It aliases the message.
type Binding struct {
	Portal, Statement []byte
	Arguments         []byte // all that follows the two names
	Params            bind.Params
	ResultFormats     []int16
}

// Decode fills b, reusing its memory, and reports whether m is well formed.
func (b *Binding) Decode(m Message) bool {
	f := m.Body()
	b.Portal, b.Statement = f.Text(), f.Text()
	return b.DecodeArguments(f.Rest) && !f.short
}

// DecodeArguments is Decode for what follows the two names.
func (b *Binding) DecodeArguments(arguments []byte) bool {
	f := Fields{Rest: arguments}
	b.Arguments = arguments
	b.Params.Formats = f.Formats(b.Params.Formats[:0])
	b.Params.Values = f.Values(b.Params.Values[:0])
	b.ResultFormats = f.Formats(b.ResultFormats[:0])
	return f.Whole() && (len(b.Params.Formats) <= 1 || len(b.Params.Formats) == len(b.Params.Values))
}

// AddInt8s appends parameters of type int8.
func (b *Binding) AddInt8s(values []int64) {
	a := Arguments{Formats: EachFormat(b.Params.Formats, len(b.Params.Values)), Values: b.Params.Values}
	for _, value := range values {
		a.Formats, a.Values = append(a.Formats, BinaryFormat), append(a.Values, Int8(value))
	}
	b.Params.Formats, b.Params.Values, b.Arguments = a.Formats, a.Values, a.Encode(b.ResultFormats)
}

// Arguments are the parameters of a statement, with a type and a format for each.
type Arguments struct {
	Types   []uint32
	Formats []int16
	Values  [][]byte
}

// Add appends a parameter, and returns how SQL names it. Copies of a are not changed.
func (a *Arguments) Add(oid uint32, format int16, value []byte) string {
	a.Types, a.Formats = append(slices.Clip(a.Types), oid), append(slices.Clip(a.Formats), format)
	a.Values = append(slices.Clip(a.Values), value)
	return "$" + strconv.Itoa(len(a.Values))
}

// Encode returns what follows the names in a Bind. results are the formats of the columns: none, one for all, or one
// each.
func (a Arguments) Encode(results []int16) []byte {
	size := 6 + 2*len(a.Formats) + 2*len(results)
	for _, value := range a.Values {
		size += 4 + len(value)
	}
	return AppendFormats(appendValues(AppendFormats(make([]byte, 0, size), a.Formats), a.Values), results)
}

// NoArguments is what follows the names in a Bind without parameters whose results are binary. It is shared.
var NoArguments = AppendBinaryArguments(nil)

// AppendBinaryArguments appends what follows the names in a Bind whose parameters and results are all binary.
func AppendBinaryArguments(dst []byte, values ...[]byte) []byte {
	dst = binary.BigEndian.AppendUint16(append(dst, 0, 1, 0, 1), uint16(len(values)))
	for _, value := range values {
		dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(value))), value...)
	}
	return append(dst, 0, 1, 0, 1)
}

// BinaryArguments is AppendBinaryArguments into new memory.
func BinaryArguments(values ...[]byte) []byte { return AppendBinaryArguments(nil, values...) }

// EachFormat returns n formats for a list that has none, one for all, or one each.
func EachFormat(formats []int16, n int) []int16 {
	each := make([]int16, n)
	for i := range each {
		if len(formats) > 0 {
			each[i] = formats[min(i, len(formats)-1)]
		}
	}
	return each
}

// Int4 returns the binary form of an int4 or an oid.
func Int4(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }

// Int8 returns the binary form of an int8.
func Int8(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// IsTrue reads a binary boolean. NULL is false.
func IsTrue(value []byte) bool { return len(value) == 1 && value[0] == 1 }

// Bool returns a boolean in binary.
func Bool(b bool) []byte {
	if b {
		return []byte{1}
	}
	return []byte{0}
}

// Array encodes a one-dimensional binary array without NULLs.
func Array[T Text](elementType uint32, elements []T) []byte {
	var array []byte
	for _, n := range []uint32{1, 0, elementType, uint32(len(elements)), 1} { // dimensions, flags, type, length, base
		array = binary.BigEndian.AppendUint32(array, n)
	}
	for _, element := range elements {
		array = append(binary.BigEndian.AppendUint32(array, uint32(len(element))), element...)
	}
	return array
}
