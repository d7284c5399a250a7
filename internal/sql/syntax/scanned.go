package syntax

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"github.com/sqlc-dev/oliphant/ast"
)

// Scanned is one statement as the Scanner found it. It aliases the scanned text and the Scanner's buffers.
type Scanned struct {
	// Text is the statement with its comments, without its semicolon. It is empty if there is no statement.
	Text   []byte
	Offset int // of Text in the scanned text
	// Shape is equal for statements that differ only in what their comments say and, if they begin with SELECT,
	// INSERT, UPDATE, DELETE, MERGE, WITH, VALUES, TABLE or a parenthesis, in the values of their literals.
	Shape    []byte
	Literals []Literal // of every kind of statement, in the order of the text
	Hint     Hint
}

// Clone returns a copy that shares no memory with s.
func (s *Scanned) Clone() Scanned {
	return Scanned{
		Text:     bytes.Clone(s.Text),
		Offset:   s.Offset,
		Shape:    bytes.Clone(s.Shape),
		Literals: slices.Clone(s.Literals),
		Hint:     Hint{Shard: bytes.Clone(s.Hint.Shard), Key: bytes.Clone(s.Hint.Key), OneShard: s.Hint.OneShard},
	}
}

// CutCursor cuts a DECLARE statement after the FOR that precedes its query.
func (s *Scanned) CutCursor() (head, query string) {
	l := lexer{text: s.Text}
	for kind := l.next(); kind != endToken; kind = l.next() {
		if kind == wordToken && IsWord(l.token(), "for") { // a reserved word, so no cursor has that name unquoted
			break
		}
	}
	return string(s.Text[:l.end]), string(s.Text[l.end:])
}

// Explained returns the statement that follows the options of EXPLAIN.
func (s *Scanned) Explained() []byte {
	l := lexer{text: s.Text}
	for kind := l.next(); kind != endToken && kind != closeToken; {
		kind = l.next()
	}
	return s.Text[l.end:]
}

// Tree parses the statement for analysis. Its names and constants may have lost characters, as with AsUTF8. If the
// shape has no literals, long strings are empty, and of the elements of a long List only the first of each shape is
// there. Only the locations of constants are those in Text.
func (s *Scanned) Tree() (*ast.Node, Repeats, error) {
	cuts, repeats := s.analysisCuts()
	tree, err := Parse(AsUTF8(Without(s.parserText(), cuts)))
	Relocate(tree, cuts)
	return tree, repeats, err
}

// analysisCuts returns what Tree leaves out.
func (s *Scanned) analysisCuts() ([]Cut, Repeats) {
	var cuts []Cut
	repeats := s.repeats(func(from int32, e Element) {
		if last := len(cuts) - 1; last >= 0 && cuts[last].End == from {
			cuts[last].End = e.End
		} else {
			cuts = append(cuts, Cut{Start: from, End: e.End})
		}
	})
	if len(s.Text) >= longString && s.isQuery() {
		cuts = s.WithStrings(cuts, func(int32) bool { return true })
	}
	return cuts, repeats
}

// isQuery reports whether the statement is one of those whose shape has no literals.
func (s *Scanned) isQuery() bool {
	l := lexer{text: s.Text}
	kind := l.next()
	for kind == commentToken {
		kind = l.next()
	}
	word := keywordOf(l.token())
	return kind == openToken || word == queryWord || word == writeWord
}

// parserText returns the text to give to the parser, which reads only UTF-8 and standard conforming strings. Tokens
// keep their positions, but the values of strings in another form are lost.
func (s *Scanned) parserText() []byte {
	l, valid := s.lexer(), utf8.Valid(s.Text)
	if valid && !l.backslashes {
		return s.Text
	}
	l.text = bytes.Clone(s.Text)
	for kind := l.next(); kind != endToken; kind = l.next() {
		if kind != literalToken && kind != commentToken {
			continue
		}
		token := l.token()
		for i := 0; i < len(token); i++ {
			switch c := token[i]; {
			case c >= 0x80 && !valid:
				token[i] = '_'
			case c == '\\' && kind == literalToken && l.literal == BackslashStringLiteral && i+1 < len(token):
				token[i], token[i+1] = '_', '_'
			}
		}
	}
	return l.text
}

// Literal is a number or a string in a statement. A number has no sign, and a string includes its prefix and quotes.
type Literal struct {
	Start, End int32 // in Text
	Kind       LiteralKind
}

// LiteralKind tells how a literal is written.
type LiteralKind uint8

// The kinds of literals.
const (
	IntegerLiteral         LiteralKind = iota + 1 // 42, 1_000, 0x2a
	DecimalLiteral                                // 4.2, 42e0
	StringLiteral                                 // 'a'
	EscapeStringLiteral                           // E'a\n'
	DollarStringLiteral                           // $tag$a$tag$
	UnicodeStringLiteral                          // U&'\0061'
	NationalStringLiteral                         // N'a'
	BitStringLiteral                              // B'01', X'2a'
	BackslashStringLiteral                        // 'a\n' or N'a\n' while standard_conforming_strings is off
)

// Hint is what a comment such as /* ringside: key=42 */ says. A field is nil if it is not given.
type Hint struct {
	OneShard   bool // "one shard", which only BEGIN heeds
	Shard, Key []byte
}
