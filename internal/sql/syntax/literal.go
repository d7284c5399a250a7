package syntax

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"
)

// LiteralText returns a literal as it is written.
func (s *Scanned) LiteralText(index int32) []byte {
	return s.Text[s.Literals[index].Start:s.Literals[index].End]
}

// AppendString appends the value of a string literal. It fails for one without an end, for bit strings, for U&, whose
// escape character may follow, and for N, which has a type.
func AppendString(dst, literal []byte, kind LiteralKind) ([]byte, bool) {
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
		case ByteAt(literal, i+1) == '\'':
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
	c := ByteAt(escape, 0)
	var base uint8
	var start, most int
	limit := rune(utf8.RuneSelf - 1)
	switch {
	case DigitValue(c) < 8:
		base, start, most = 8, 0, 3
	case c == 'x' && DigitValue(ByteAt(escape, 1)) < 16:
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
	for ; end < start+most && DigitValue(ByteAt(escape, end)) < base; end++ {
		code = code*rune(base) + rune(DigitValue(escape[end]))
	}
	if code > limit || !utf8.ValidRune(code) {
		return dst, 0
	}
	return utf8.AppendRune(dst, code), end
}

// LiteralAt returns the index of the literal of the constant that the parser found at location, which is that of its
// sign if it has one. It fails for NULL, TRUE and FALSE.
func (s *Scanned) LiteralAt(location int32) (index int, negative, ok bool) {
	index, _ = slices.BinarySearchFunc(s.Literals, location, func(l Literal, location int32) int {
		return cmp.Compare(l.End-1, location)
	})
	if location < 0 || index == len(s.Literals) {
		return 0, false, false
	}
	// The parser's value cannot tell the sign, since -0 has the shape of -1.
	l := lexer{text: s.Text[location:max(location, s.Literals[index].Start)]}
	for kind := l.next(); kind != endToken; kind = l.next() {
		switch {
		case kind == commentToken, kind == openToken:
		case l.token()[0] == '-':
			negative = !negative
		default:
			return 0, false, false
		}
	}
	return index, negative, true
}
