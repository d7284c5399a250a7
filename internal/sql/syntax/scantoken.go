package syntax

import "bytes"

// tokenKind is as much of a token's type as splitting, shapes and the nesting guard need.
type tokenKind uint8

const (
	endToken     tokenKind = iota
	wordToken              // a keyword or an identifier without quotes
	literalToken           // see lexer.literal
	commentToken
	openToken // ( or [
	closeToken
	commaToken
	dotToken
	semicolonToken
	symbolToken // one character, mostly of an operator
	otherToken  // a quoted identifier, a parameter, or a comment without an end
)

// lexer cuts a text into tokens where PostgreSQL does. It reports no errors: a quote without an end lasts to the end
// of the text, and junk after a number is a token of its own. The server rejects a text with either as a whole.
type lexer struct {
	text        []byte
	backslashes bool // standard_conforming_strings is off

	start, end int         // of the last token
	literal    LiteralKind // of the last literalToken
}

// The classes of bytes.
const (
	blankByte  = 1 << iota
	letterByte // may begin an identifier
	digitByte
	dollarByte
)

var byteClasses = func() (classes [256]uint8) {
	for c := range classes {
		switch {
		case c == ' ', '\t' <= c && c <= '\r':
			classes[c] = blankByte
		case 'a' <= c|0x20 && c|0x20 <= 'z', c == '_', c >= 0x80:
			classes[c] = letterByte
		case '0' <= c && c <= '9':
			classes[c] = digitByte
		case c == '$':
			classes[c] = dollarByte
		}
	}
	return classes
}()

// skip returns the position of the first byte from i on that is in none of the classes.
func skip(text []byte, i int, classes uint8) int {
	for i < len(text) && byteClasses[text[i]]&classes != 0 {
		i++
	}
	return i
}

// ByteAt returns text[i], or 0 past the end.
func ByteAt(text []byte, i int) byte {
	if i < len(text) {
		return text[i]
	}
	return 0
}

// IsBlank reports whether the server takes c for white space.
func IsBlank(c byte) bool { return byteClasses[c] == blankByte }

func isDigit(c byte) bool { return byteClasses[c] == digitByte }

func (l *lexer) token() []byte { return l.text[l.start:l.end] }

// next advances to the next token.
func (l *lexer) next() tokenKind {
	text := l.text
	i := skip(text, l.end, blankByte)
	l.start, l.end = i, i
	if i == len(text) {
		return endToken
	}
	l.end++
	c, following := text[i], ByteAt(text, i+1)
	switch byteClasses[c] {
	case letterByte:
		if (following == '\'' || following == '&') && l.prefixedString(c|0x20) {
			return literalToken
		}
		l.end = skip(text, i+1, letterByte|digitByte|dollarByte)
		return wordToken
	case digitByte:
		return l.number()
	case dollarByte:
		return l.dollar()
	}
	switch c {
	case '(', '[':
		return openToken
	case ')', ']':
		return closeToken
	case ',':
		return commaToken
	case ';':
		return semicolonToken
	case '.':
		if isDigit(following) {
			return l.number()
		}
		return dotToken
	case '\'':
		l.standardString(i, StringLiteral)
		return literalToken
	case '"':
		l.end = after(text, i+1, text[i:i+1]) // a doubled quote begins another token, which does no harm
		return otherToken
	case '-':
		if following == '-' {
			l.end = lineEnd(text, i)
			return commentToken
		}
	case '/':
		if following == '*' {
			return l.blockComment()
		}
	}
	return symbolToken
}

// after returns the position after the first delimiter from i on, or the end of the text.
func after(text []byte, i int, delimiter []byte) int {
	if n := bytes.Index(text[i:], delimiter); n >= 0 {
		return i + n + len(delimiter)
	}
	return len(text)
}

func lineEnd(text []byte, i int) int {
	for i < len(text) && text[i] != '\n' && text[i] != '\r' {
		i++
	}
	return i
}

func (l *lexer) blockComment() tokenKind {
	depth := 1
	for i := l.start + 2; i+1 < len(l.text); i++ {
		switch {
		case l.text[i] == '/' && l.text[i+1] == '*':
			depth++
			i++
		case l.text[i] == '*' && l.text[i+1] == '/':
			i++
			if depth--; depth == 0 {
				l.end = i + 1
				return commentToken
			}
		}
	}
	l.end = len(l.text)
	return otherToken
}

// prefixedString reads a string that begins with the letter prefix, if there is one.
func (l *lexer) prefixedString(prefix byte) bool {
	quote := l.start + 1
	switch {
	case l.text[quote] == '&':
		if prefix != 'u' || ByteAt(l.text, quote+1) != '\'' {
			return false
		}
		l.quoted(quote+1, UnicodeStringLiteral)
	case prefix == 'e':
		l.quoted(quote, EscapeStringLiteral)
	case prefix == 'n':
		l.standardString(quote, NationalStringLiteral)
	case prefix == 'b', prefix == 'x':
		l.quoted(quote, BitStringLiteral)
	default:
		return false
	}
	return true
}

// standardString reads a string whose rules depend on standard_conforming_strings.
func (l *lexer) standardString(quote int, kind LiteralKind) {
	if !l.backslashes {
		l.quoted(quote, kind)
		return
	}
	if l.quoted(quote, BackslashStringLiteral); bytes.IndexByte(l.token(), '\\') < 0 {
		l.literal = kind
	}
}

// quoted reads a string from its opening quote on, with its continuations.
func (l *lexer) quoted(quote int, kind LiteralKind) {
	text := l.text
	escapes := kind == EscapeStringLiteral || kind == BackslashStringLiteral
	l.literal, l.end = kind, len(text)
	for i := quote + 1; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' && escapes:
			i++
		case c != '\'':
		case ByteAt(text, i+1) == '\'' && kind != BitStringLiteral:
			i++
		default:
			reopened := continuation(text, i+1)
			if reopened < 0 {
				l.end = i + 1
				return
			}
			i = reopened
		}
	}
}

// continuation returns the position of the quote that continues a string which was closed just before i, or -1. Only
// blanks and line comments may come between, and a line must end there.
func continuation(text []byte, i int) int {
	for newline := false; i < len(text); {
		switch c := text[i]; {
		case c == '\'' && newline:
			return i
		case c == '-' && ByteAt(text, i+1) == '-':
			i = lineEnd(text, i)
		case byteClasses[c] == blankByte:
			newline = newline || c == '\n' || c == '\r'
			i++
		default:
			return -1
		}
	}
	return -1
}

// dollar reads a parameter or a dollar-quoted string.
func (l *lexer) dollar() tokenKind {
	text, i := l.text, l.start+1
	if isDigit(ByteAt(text, i)) {
		l.end = skip(text, i, digitByte)
		return otherToken
	}
	if i = skip(text, i, letterByte|digitByte); ByteAt(text, i) != '$' {
		return otherToken
	}
	l.literal, l.end = DollarStringLiteral, after(text, i+1, text[l.start:i+1])
	return literalToken
}

func (l *lexer) number() tokenKind {
	text, i := l.text, l.start
	l.literal = IntegerLiteral
	if base := PrefixedBase(text[i:]); base != 10 {
		if l.end = skipDigits(text, i+2, base); l.end > i+2 {
			return literalToken
		}
	}
	i = skipDigits(text, i, 10)
	if ByteAt(text, i) == '.' && ByteAt(text, i+1) != '.' {
		l.literal = DecimalLiteral
		if i++; isDigit(ByteAt(text, i)) {
			i = skipDigits(text, i, 10)
		}
	}
	if ByteAt(text, i)|0x20 == 'e' {
		exponent := i + 1
		if c := ByteAt(text, exponent); c == '+' || c == '-' {
			exponent++
		}
		if isDigit(ByteAt(text, exponent)) {
			l.literal, i = DecimalLiteral, skipDigits(text, exponent, 10)
		}
	}
	l.end = i
	return literalToken
}

// PrefixedBase returns the base that the start of an integer names.
func PrefixedBase(number []byte) uint8 {
	if len(number) > 2 && number[0] == '0' {
		switch number[1] | 0x20 {
		case 'x':
			return 16
		case 'o':
			return 8
		case 'b':
			return 2
		}
	}
	return 10
}

// skipDigits returns the position after the digits from i on, each of which may follow an underscore.
func skipDigits(text []byte, i int, base uint8) int {
	for {
		digit := i
		if ByteAt(text, i) == '_' {
			digit++
		}
		if DigitValue(ByteAt(text, digit)) >= base {
			return i
		}
		i = digit + 1
	}
}

// DigitValue returns the value of a hexadecimal digit, and 16 for any other byte.
func DigitValue(c byte) uint8 {
	switch {
	case isDigit(c):
		return c - '0'
	case 'a' <= c|0x20 && c|0x20 <= 'f':
		return c | 0x20 - 'a' + 10
	}
	return 16
}

// keyword is a class of the words that the scanner acts on.
type keyword uint8

const (
	otherWord keyword = iota
	queryWord         // begins a query
	writeWord         // begins other DML
	createWord
	orWord
	replaceWord
	routineWord
	beginWord
	atomicWord
	endWord
	separatorWord // stands between expressions that are side by side in the tree
	spanWord      // begins an expression that has separators within it
	linkWord      // adds a level to the tree, whatever separators follow
	retriedWord   // names a function whose arguments the parser reads twice
)

func keywordOf(word []byte) keyword {
	var lower [len("json_object")]byte
	if len(word) > len(lower) {
		return otherWord
	}
	for i, c := range word {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		lower[i] = c
	}
	switch string(lower[:len(word)]) {
	case "select", "values", "table", "with":
		return queryWord
	case "insert", "update", "delete", "merge":
		return writeWord
	case "create":
		return createWord
	case "or":
		return orWord
	case "replace":
		return replaceWord
	case "function", "procedure":
		return routineWord
	case "begin":
		return beginWord
	case "atomic":
		return atomicWord
	case "end":
		return endWord
	case "and", "when":
		return separatorWord
	case "case", "between":
		return spanWord
	case "join", "union", "intersect", "except":
		return linkWord
	case "substring", "overlay", "json_object":
		return retriedWord
	}
	return otherWord
}
