package bind

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"

	"ringside/internal/sql/syntax"
)

// maxExponent bounds the digits that a short input can stand for. Keys have 19 or so.
const maxExponent = 100

// parseNumber reads an integer or a numeric, and prints it as the server would. The class tells which it looked like.
func (r *KeyReader) parseNumber(text []byte) (value, keyResult) {
	text = syntax.TrimBlanks(text)
	negative := syntax.ByteAt(text, 0) == '-'
	if negative || syntax.ByteAt(text, 0) == '+' {
		text = text[1:]
	}
	if syntax.IsWord(text, "nan") || syntax.IsWord(text, "inf") || syntax.IsWord(text, "infinity") {
		return value{}, keyNotUnderstood
	}
	if base := syntax.PrefixedBase(text); base != 10 {
		return r.parsePrefixed(negative, text[2:], base)
	}
	start, point, exponent := len(r.buf), -1, 0
	class := integerClass
digits:
	for i, c := range text {
		switch {
		case syntax.DigitValue(c) < 10:
			r.buf = append(r.buf, c)
		case c == '_':
		case c == '.' && point < 0:
			point, class = len(r.buf)-start, numericClass
		case c|0x20 == 'e':
			var err error
			exponent, err = strconv.Atoi(string(text[i+1:]))
			if class = numericClass; err != nil || exponent > maxExponent || exponent < -maxExponent {
				return value{}, keyNotUnderstood
			}
			break digits
		default:
			return value{}, keyMatchesNone
		}
	}
	digits := r.since(start)
	if len(digits) == 0 {
		return value{}, keyMatchesNone
	}
	if point < 0 {
		point = len(digits)
	}
	point += exponent
	return value{class, r.decimal(negative, digits, point, max(len(digits)-point, 0))}, keyFound
}

func (r *KeyReader) parsePrefixed(negative bool, digits []byte, base uint8) (value, keyResult) {
	var n int64
	for _, c := range digits {
		switch digit := syntax.DigitValue(c); {
		case c == '_':
		case digit >= base, n > (math.MaxInt64-int64(digit))/int64(base):
			return value{}, keyNotUnderstood
		default:
			n = n*int64(base) + int64(digit)
		}
	}
	if negative {
		n = -n
	}
	return r.integer(n), keyFound
}

func (r *KeyReader) integer(n int64) value {
	start := len(r.buf)
	r.buf = strconv.AppendInt(r.buf, n, 10)
	return value{integerClass, r.since(start)}
}

// decimal prints a number with scale digits after its point, which comes before digits[point]. Digits outside of the
// slice are 0.
func (r *KeyReader) decimal(negative bool, digits []byte, point, scale int) []byte {
	first := 0 // that is not 0
	for first < len(digits) && digits[first] == '0' {
		first++
	}
	start := len(r.buf)
	if first == len(digits) {
		first = point
	} else if negative && first < point+scale {
		r.buf = append(r.buf, '-')
	}
	for i := min(first, point-1); i < point+scale; i++ {
		if i == point {
			r.buf = append(r.buf, '.')
		}
		if 0 <= i && i < len(digits) {
			r.buf = append(r.buf, digits[i])
		} else {
			r.buf = append(r.buf, '0')
		}
	}
	return r.since(start)
}

// isWhole reports whether a printed numeric has no fraction but zeros.
func isWhole(number []byte) bool {
	_, fraction, _ := bytes.Cut(number, []byte("."))
	return len(bytes.TrimRight(fraction, "0")) == 0
}

// rounded returns the integer nearest to a printed numeric. Halves go away from zero.
func (r *KeyReader) rounded(number []byte) []byte {
	number, negative := bytes.CutPrefix(number, []byte("-"))
	whole, fraction, _ := bytes.Cut(number, []byte("."))
	start := len(r.buf)
	r.buf = append(append(r.buf, '0'), whole...) // the 0 takes the last carry
	digits := r.since(start)
	if syntax.ByteAt(fraction, 0) >= '5' {
		i := len(digits) - 1
		for ; digits[i] == '9'; i-- {
			digits[i] = '0'
		}
		digits[i]++
	}
	return r.decimal(negative, digits, len(digits), 0)
}

// binaryNumeric reads four words (count, weight, sign, scale) and count digits to the base 10,000.
func (r *KeyReader) binaryNumeric(data []byte) (value, keyResult) {
	const header, minus = 8, 0x4000
	if len(data) < header {
		return value{}, keyNotUnderstood
	}
	word := func(i int) int { return int(binary.BigEndian.Uint16(data[2*i:])) }
	count, point, sign, scale := word(0), 4*(int(int16(word(1)))+1), word(2), word(3)
	if len(data) != header+2*count || sign&^minus != 0 || max(point, -point, scale) > maxExponent {
		return value{}, keyNotUnderstood
	}
	start := len(r.buf)
	for i := range count {
		n := word(header/2 + i)
		r.buf = append(r.buf, byte('0'+n/1000%10), byte('0'+n/100%10), byte('0'+n/10%10), byte('0'+n%10))
	}
	return value{numericClass, r.decimal(sign == minus, r.since(start), point, scale)}, keyFound
}
