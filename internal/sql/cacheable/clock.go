package cacheable

import (
	"slices"

	"ringside/internal/sql/syntax"
)

// ReadsClock reports whether a literal or a parameter may be read as the present time or date. The types are not
// known here, so any value with such a word counts.
func ReadsClock(text *syntax.Scanned, params [][]byte) bool {
	var space [128]byte
	for i, literal := range text.Literals {
		switch literal.Kind {
		case syntax.IntegerLiteral, syntax.DecimalLiteral, syntax.BitStringLiteral:
			continue
		}
		value, ok := syntax.AppendString(space[:0], text.LiteralText(int32(i)), literal.Kind)
		if !ok || hasTimeWord(value) {
			return true
		}
	}
	return slices.ContainsFunc(params, hasTimeWord)
}

// hasTimeWord splits a value into runs of letters, as the server's parser of dates does. It passes over backslashes
// and double quotes, since the input of an array, range or row drops those first.
func hasTimeWord(value []byte) bool {
	var word [len("yesterday") + 1]byte
	n := 0
	for _, c := range value {
		switch lower := c | 0x20; {
		case lower >= 'a' && lower <= 'z':
			word[min(n, len(word)-1)] = lower
			n = min(n+1, len(word))
		case c == '\\' || c == '"':
		case isTimeWord(word[:n]):
			return true
		default:
			n = 0
		}
	}
	return isTimeWord(word[:n])
}

func isTimeWord(word []byte) bool {
	switch string(word) {
	case "now", "today", "tomorrow", "yesterday":
		return true
	}
	return false
}
