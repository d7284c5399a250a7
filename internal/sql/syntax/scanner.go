package syntax

import (
	"bytes"
	"slices"
)

// Scanner splits a text into statements exactly where PostgreSQL does, in one pass that also finds each statement's
// shape, literals and hint. The zero value is ready. It is not safe for concurrent use.
type Scanner struct {
	// Backslashes says that standard_conforming_strings is off, so that a backslash escapes in every string.
	Backslashes bool
	// ASCIIOnly refuses statements with other bytes. It must be set unless the client's encoding is a SafeEncoding.
	ASCIIOnly bool
	// MaxLiterals is the most that a statement may have before Next gives ErrManyLiterals; 0: any number.
	MaxLiterals int

	shape    []byte
	literals []Literal
	hints    hintReader
	nesting  nesting
}

// keptBytes is the size of a statement after which a Scanner gives its buffers up.
const keptBytes = 1 << 20

// In a shape, the byte 0 and a LiteralKind stand for a literal, and 0 and one of these for what its name says.
const (
	shapeZero    = 0
	shapeComment = 0xff
)

// ErrManyLiterals ends the scan of a statement that has more than Scanner.MaxLiterals.
var ErrManyLiterals = &Error{
	Code:    "54000",
	Message: "the statement has more literals than the sidecar has memory for",
	Hint:    "Use COPY or array parameters, or raise postgres.max_memory.",
}

var errUnsafeEncoding = &Error{
	Code:    "0A000",
	Message: "ringside cannot read statements that are not ASCII in this client_encoding",
	Hint:    "Set client_encoding to UTF8, or pass the text as a parameter.",
}

// SafeEncoding reports whether no character of an encoding, named as the server reports it, has an ASCII byte within
// it. In the others, such a byte would be mistaken for a backslash or for the end of an identifier.
func SafeEncoding(name string) bool {
	switch name {
	case "SJIS", "SHIFT_JIS_2004", "BIG5", "GBK", "UHC", "GB18030", "JOHAB":
		return false
	}
	return true
}

// Next scans the first statement of text into a value that is valid until the next call. It skips empty statements,
// and rest is empty if only blanks, comments and semicolons follow. It allocates nothing once warm.
//
// Syntax errors are left to the server. The error is an *Error: 54001 for a statement that is too complex to parse,
// 42601 for a bad hint, 0A000 for ASCIIOnly.
func (s *Scanner) Next(text []byte, into *Scanned) (rest []byte, err error) {
	*into = Scanned{}
	if len(s.shape) > keptBytes {
		s.shape, s.literals = nil, nil
	}
	start, err := statementStart(text)
	if err != nil || start == len(text) {
		return nil, err
	}
	l := lexer{text: text[start:], backslashes: s.Backslashes}
	length, err := s.scan(&l)
	if err != nil {
		return nil, err
	}
	if s.ASCIIOnly && !IsASCII(l.text[:length]) {
		return nil, errUnsafeEncoding
	}
	rest = l.text[l.end:]
	following, err := statementStart(rest)
	if err != nil {
		return nil, err
	}
	*into = Scanned{Text: l.text[:length], Offset: start, Shape: s.shape, Literals: s.literals, Hint: s.hints.hint}
	if following == len(rest) {
		return nil, nil
	}
	return rest, nil
}

// statementStart returns where the first statement that is not empty begins, with its comments; len(text) if none does.
func statementStart(text []byte) (int, error) {
	l := lexer{text: text}
	start, hinted := skip(text, 0, blankByte), false
	for {
		switch kind := l.next(); kind {
		case commentToken:
			_, isHint := hintText(l.token())
			hinted = hinted || isHint
		case semicolonToken, endToken:
			if hinted {
				return 0, errStrayHint
			}
			if start = skip(text, l.end, blankByte); kind == endToken {
				return start, nil
			}
		default:
			return start, nil
		}
	}
}

// scan reads one statement and its semicolon, and returns the length of the statement.
func (s *Scanner) scan(l *lexer) (length int, err error) {
	s.shape, s.literals = s.shape[:0], s.literals[:0]
	s.hints.reset()
	s.nesting.reset()
	var (
		bodies       routineBodies
		previous     = endToken // the last token that is no comment
		strips       bool       // literals are left out of the shape
		copied, last int        // the shape has the text up to copied; previous ends at last
	)
	for {
		kind, word := l.next(), otherWord
		switch kind {
		case commentToken:
			if err := s.hints.read(l.token()); err != nil {
				return 0, err
			}
			length = l.end
			continue
		case wordToken:
			if previous != dotToken {
				word = keywordOf(l.token())
			}
		case literalToken:
			if len(s.literals) == s.MaxLiterals && s.MaxLiterals > 0 {
				return 0, ErrManyLiterals
			}
			s.literals = append(s.literals, Literal{Start: int32(l.start), End: int32(l.end), Kind: l.literal})
		}
		outermost := s.nesting.depth() == 0
		// Only CREATE RULE has semicolons in parentheses. In any other statement the server rejects them.
		if kind == endToken || kind == semicolonToken && outermost && bodies.open == 0 {
			s.copyToShape(l.text[copied:last])
			return length, s.nesting.finish(length)
		}
		switch {
		case previous == endToken:
			copied, strips = l.start, word == queryWord || word == writeWord || kind == openToken
		case length != last:
			s.copyToShape(l.text[copied:last])
			s.shape, copied = append(s.shape, 0, shapeComment), l.start
		}
		if kind == literalToken && (strips || l.literal == BackslashStringLiteral) {
			s.copyToShape(l.text[copied:l.start])
			s.shape, copied = append(s.shape, 0, byte(l.literal)), l.start
			if strips {
				copied = l.end
			}
		}
		if outermost {
			bodies.see(kind, word)
		}
		if !s.nesting.see(kind, word, l.start) {
			return 0, errTooDeep
		}
		previous, last, length = kind, l.end, l.end
	}
}

func (s *Scanner) copyToShape(text []byte) {
	for {
		zero := bytes.IndexByte(text, 0)
		if zero < 0 {
			s.shape = append(s.shape, text...)
			return
		}
		s.shape, text = append(append(s.shape, text[:zero+1]...), shapeZero), text[zero+1:]
	}
}

// routineBodies follows the tokens outside of parentheses to tell whether a semicolon is within BEGIN ATOMIC ... END.
//
// BEGIN, ATOMIC, CASE and END may all be names, so counting them would not do. By the grammar, a body begins only in
// CREATE [OR REPLACE] FUNCTION or PROCEDURE, and ends at an END that stands where a statement would begin.
type routineBodies struct {
	open  int
	state routineState
}

type routineState uint8

const (
	atStatementStart routineState = iota
	afterCreate
	inRoutine
	afterBegin
	inOtherStatement
)

func (b *routineBodies) see(kind tokenKind, word keyword) {
	switch state := b.state; {
	case kind == semicolonToken:
		b.state = atStatementStart
	case state == inOtherStatement:
	case state == atStatementStart && word == endWord && b.open > 0:
		b.open, b.state = b.open-1, inOtherStatement
	case state == atStatementStart && word == createWord, state == afterCreate && (word == orWord || word == replaceWord):
		b.state = afterCreate
	case state == afterBegin && word == atomicWord:
		b.open, b.state = b.open+1, atStatementStart
	case state >= inRoutine && word == beginWord:
		b.state = afterBegin
	case state >= inRoutine, state == afterCreate && word == routineWord:
		b.state = inRoutine
	default:
		b.state = inOtherStatement
	}
}

// IsASCII reports whether no byte of text is above 127.
func IsASCII(text []byte) bool {
	return !slices.ContainsFunc(text, func(c byte) bool { return c >= 0x80 })
}
