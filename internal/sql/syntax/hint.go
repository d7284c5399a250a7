package syntax

import "bytes"

const hintForms = "Write /* ringside: key=42 */, /* ringside: key='a b' */ or /* ringside: shard=s2 */."

var (
	errStrayHint = &Error{
		Code:    "42601",
		Message: "a ringside comment belongs to no statement",
		Hint:    "Put it before the statement or within it, and not after the semicolon.",
	}
	errBadHint  = &Error{Code: "42601", Message: "a ringside comment is malformed", Hint: hintForms}
	errTwoHints = &Error{
		Code:    "42601",
		Message: "a statement has more than one ringside comment",
		Hint:    "Name one key or one shard.",
	}
)

// hintText returns what follows "ringside:" in a block comment that begins so.
func hintText(comment []byte) ([]byte, bool) {
	const marker = "ringside:"
	if comment[0] != '/' {
		return nil, false
	}
	text := TrimBlanks(comment[len("/*") : len(comment)-len("*/")])
	if len(text) < len(marker) || !IsWord(text[:len(marker)], marker) {
		return nil, false
	}
	return text[len(marker):], true
}

// hintReader finds the hint among the comments of a statement.
type hintReader struct {
	hint     Hint
	unquoted []byte
}

func (r *hintReader) reset() {
	if r.hint = (Hint{}); len(r.unquoted) > keptBytes {
		r.unquoted = nil
	}
}

func (r *hintReader) read(comment []byte) error {
	text, isHint := hintText(comment)
	if !isHint {
		return nil
	}
	if IsWord(TrimBlanks(text), "one shard") {
		r.hint.OneShard = true
		return nil
	}
	if r.hint.Key != nil || r.hint.Shard != nil {
		return errTwoHints
	}
	name, value, _ := bytes.Cut(text, []byte("="))
	value, ok := r.value(TrimBlanks(value))
	switch name = TrimBlanks(name); {
	case ok && IsWord(name, "key"):
		r.hint.Key = value
	case ok && IsWord(name, "shard") && len(value) > 0:
		r.hint.Shard = value
	default:
		return errBadHint
	}
	return nil
}

// value reads one word, or a text in single or double quotes within which the quote is doubled.
func (r *hintReader) value(text []byte) ([]byte, bool) {
	quote := ByteAt(text, 0)
	if quote != '\'' && quote != '"' {
		return text, len(text) > 0 && !bytes.ContainsAny(text, " \t\n\v\f\r,;'\"")
	}
	if len(text) == 2 && text[1] == quote {
		return text[:0], true // empty, but not nil
	}
	r.unquoted = r.unquoted[:0]
	for i := 1; i < len(text); i++ {
		if text[i] == quote {
			if i++; ByteAt(text, i) != quote {
				return r.unquoted, i == len(text)
			}
		}
		r.unquoted = append(r.unquoted, text[i])
	}
	return nil, false
}

// IsWord reports whether text is word, in capitals or not.
func IsWord(text []byte, word string) bool { return bytes.EqualFold(text, []byte(word)) }

// TrimBlanks returns text without the blanks at its ends.
func TrimBlanks(text []byte) []byte {
	text = text[skip(text, 0, blankByte):]
	for len(text) > 0 && byteClasses[text[len(text)-1]] == blankByte {
		text = text[:len(text)-1]
	}
	return text
}
