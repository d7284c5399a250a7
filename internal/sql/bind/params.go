package bind

import (
	"bytes"
	"encoding/binary"

	"ringside/internal/sql/syntax"
)

// Params are the parameters of one execution of a prepared statement.
type Params struct {
	Types   []uint32 // as declared by Parse or described by the server; may be short, and 0 is undeclared
	Formats []int16  // as in Bind: none, one for all, or one for each
	Values  [][]byte // nil is NULL
}

// IsBinary reports whether the parameter at an index has the binary format.
func (p *Params) IsBinary(index int) bool {
	if len(p.Formats) == 1 {
		index = 0
	}
	return index < len(p.Formats) && p.Formats[index] != 0
}

func (p *Params) hasType(index int) bool {
	return index < len(p.Types) && p.Types[index] != 0 && p.Types[index] != OIDUnknown
}

// input is a value, or an array of values, as the client has sent it.
type input struct {
	class  valueClass
	binary bool
	data   []byte
}

// input returns the parameter at an index. If its type is not declared, it is of the class of its context.
func (p *Params) input(index int, context valueClass, array bool) (input, keyResult) {
	if p == nil || index < 0 || index >= len(p.Values) {
		return input{}, keyMatchesNone
	}
	in := input{class: context, binary: p.IsBinary(index), data: p.Values[index]}
	if p.hasType(index) {
		oid := p.Types[index]
		if array {
			oid = elementOfType(oid)
		}
		if in.class = classOfType(oid); in.class == otherClass {
			return in, keyNotUnderstood
		}
	}
	switch {
	case in.data != nil:
		return in, keyFound
	case in.class == paddedClass && context != paddedClass:
		return in, keyNotUnderstood // even a NULL gives its type to the other values of a list
	}
	return in, keyMatchesNone
}

func (r *KeyReader) decode(in input) (value, keyResult) {
	switch size := len(in.data); {
	case !in.binary, in.class == textClass, in.class == paddedClass:
		return r.parse(in.data, in.class)
	case in.class == integerClass && size == 2:
		return r.integer(int64(int16(binary.BigEndian.Uint16(in.data)))), keyFound
	case in.class == integerClass && size == 4:
		return r.integer(int64(int32(binary.BigEndian.Uint32(in.data)))), keyFound
	case in.class == integerClass && size == 8:
		return r.integer(int64(binary.BigEndian.Uint64(in.data))), keyFound
	case in.class == uuidClass && size == 16:
		return r.uuid(in.data), keyFound
	case in.class == numericClass:
		return r.binaryNumeric(in.data)
	}
	return value{}, keyNotUnderstood
}

// arrayReader yields the elements of an array that may be other than NULL, in any number of dimensions.
type arrayReader struct {
	rest   input // its class is that of the elements
	failed bool  // the array is malformed, or in a form that versions of the server read differently
}

func (a *arrayReader) open(in input) bool {
	a.rest = in
	if !in.binary {
		a.rest.data = syntax.TrimBlanks(in.data)
		return syntax.ByteAt(a.rest.data, 0) == '{'
	}
	// Three words (dimensions, flags, type), two for each dimension, and the elements with their lengths.
	const header, maxDimensions = 12, 6
	if len(in.data) < header {
		return false
	}
	dimensions := binary.BigEndian.Uint32(in.data)
	if dimensions > maxDimensions || len(in.data) < header+8*int(dimensions) {
		return false
	}
	a.rest.class, a.rest.data = classOfType(binary.BigEndian.Uint32(in.data[8:])), in.data[header+8*dimensions:]
	return true
}

// next returns the next element, for whose text it may use r's buffer.
func (a *arrayReader) next(r *KeyReader) (element input, more bool) {
	element = a.rest
	for len(a.rest.data) > 0 && !a.failed {
		if a.rest.binary {
			element.data, more = a.nextBinary()
		} else {
			element.data, more = a.nextText(r)
		}
		if more {
			return element, true
		}
	}
	return element, false
}

func (a *arrayReader) nextBinary() (element []byte, found bool) {
	data := a.rest.data
	if a.failed = len(data) < 4; a.failed {
		return nil, false
	}
	size := int(int32(binary.BigEndian.Uint32(data)))
	if a.failed = size > len(data)-4; a.failed {
		return nil, false
	}
	element, a.rest.data = data[4:4+max(size, 0)], data[4+max(size, 0):]
	return element, size >= 0
}

// nextText consumes an element or one byte between elements.
func (a *arrayReader) nextText(r *KeyReader) (element []byte, found bool) {
	data := a.rest.data
	switch c := data[0]; {
	case c == '{', c == '}', c == ',', syntax.IsBlank(c):
		a.rest.data = data[1:]
		return nil, false
	case c == '"':
		start, i := len(r.buf), 1
		for ; i < len(data) && data[i] != '"'; i++ {
			if data[i] == '\\' {
				i++
			}
			r.buf = append(r.buf, syntax.ByteAt(data, i))
		}
		for i++; syntax.IsBlank(syntax.ByteAt(data, i)); {
			i++
		}
		if a.failed = syntax.ByteAt(data, i) != ',' && syntax.ByteAt(data, i) != '}'; a.failed {
			return nil, false
		}
		a.rest.data = data[i:]
		return r.since(start), true
	}
	end := bytes.IndexAny(data, `{},"\`)
	if a.failed = end < 0 || data[end] != ',' && data[end] != '}'; a.failed {
		return nil, false
	}
	element, a.rest.data = syntax.TrimBlanks(data[:end]), data[end:]
	mayBeText := a.rest.class == textClass || a.rest.class == paddedClass // under array_nulls = off, NULL is a word
	return element, mayBeText || !syntax.IsWord(element, "null")
}
