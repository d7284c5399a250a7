package sqlroute

import (
	"bytes"
	"strings"
	"unicode/utf8"
)

func (s *Scanned) literalText(index int32) []byte {
	return s.Text[s.Literals[index].Start:s.Literals[index].End]
}

// literalInput returns a literal as the input of a type: a number of its own, a string of the context's.
func (r *keyReader) literalInput(o *operand, context valueClass) (input, keyResult) {
	text, kind := r.text.literalText(o.literal), r.text.Literals[o.literal].Kind
	start := len(r.buf)
	switch {
	case kind == IntegerLiteral || kind == DecimalLiteral:
		if o.negative {
			r.buf = append(append(r.buf, '-'), text...)
			text = r.since(start)
		}
		if kind == DecimalLiteral {
			return input{class: numericClass, data: text}, keyFound
		}
		return input{class: integerClass, data: text}, keyFound
	case o.negative:
		return input{}, keyNotUnderstood
	}
	var ok bool
	if r.buf, ok = appendString(r.buf, text, kind); !ok {
		return input{}, keyNotUnderstood
	}
	return input{class: context, data: r.since(start)}, keyFound
}

// appendString appends the value of a string literal. It fails for one without an end, for bit strings, for U&, whose
// escape character may follow, and for N, which has a type.
func appendString(dst, literal []byte, kind LiteralKind) ([]byte, bool) {
	switch {
	case kind == DollarStringLiteral:
		tag := literal[:after(literal, 1, literal[:1])]
		body, ended := bytes.CutSuffix(literal[len(tag):], tag)
		return append(dst, body...), ended
	case kind == EscapeStringLiteral:
		literal = literal[1:]
	case literal[0] != '\'':
		return dst, false
	}
	for i := 1; i < len(literal); i++ {
		switch c := literal[i]; {
		case c == '\\' && kind != StringLiteral:
			var length int
			if dst, length = appendEscape(dst, literal[i+1:]); length == 0 {
				return dst, false
			}
			i += length
		case c != '\'':
			dst = append(dst, c)
		case byteAt(literal, i+1) == '\'':
			dst = append(dst, c)
			i++
		default:
			if i = continuation(literal, i+1); i < 0 {
				return dst, true
			}
		}
	}
	return dst, false
}

// appendEscape appends the character of the escape after a backslash, and returns the escape's length. That is 0 for a
// surrogate, and for a byte above 127, whose meaning depends on the server's encoding.
func appendEscape(dst, escape []byte) ([]byte, int) {
	c := byteAt(escape, 0)
	var base uint8
	var start, most int
	limit := rune(utf8.RuneSelf - 1)
	switch {
	case digitValue(c) < 8:
		base, start, most = 8, 0, 3
	case c == 'x' && digitValue(byteAt(escape, 1)) < 16:
		base, start, most = 16, 1, 2
	case c == 'u':
		base, start, most, limit = 16, 1, 4, utf8.MaxRune
	case c == 'U':
		base, start, most, limit = 16, 1, 8, utf8.MaxRune
	case c == 'v':
		return dst, 0 // a vertical tab from version 17 on
	default:
		if i := strings.IndexByte("bfnrt", c); i >= 0 {
			c = "\b\f\n\r\t"[i]
		}
		return append(dst, c), min(len(escape), 1)
	}
	var code rune
	end := start
	for ; end < start+most && digitValue(byteAt(escape, end)) < base; end++ {
		code = code*rune(base) + rune(digitValue(escape[end]))
	}
	if code > limit || !utf8.ValidRune(code) {
		return dst, 0
	}
	return utf8.AppendRune(dst, code), end
}
