package syntax

// This file serves code that cuts a statement into pieces at each execution, for which parsing is too slow.

// TokenKind is the class of a Token.
type TokenKind uint8

// The classes of tokens.
const (
	EndToken       TokenKind = iota
	WordToken                // a keyword or a name without quotes
	QuotedToken              // a name in double quotes
	LiteralToken             // a number without its sign, or a string
	ParameterToken           // $n
	SymbolToken              // one character
)

// Token is a piece of a text.
type Token struct {
	Kind       TokenKind
	Start, End int
	text       []byte
	literal    LiteralKind
}

// Text aliases the text that the token is from.
func (t Token) Text() []byte { return t.text }

// Scanned returns a statement that consists of a LiteralToken.
func (t Token) Scanned() *Scanned {
	return &Scanned{Text: t.text, Literals: []Literal{{End: int32(len(t.text)), Kind: t.literal}}}
}

// Is reports whether the token is a keyword or a symbol, which is given in lower case.
func (t Token) Is(word string) bool {
	switch t.Kind {
	case WordToken:
		return IsWord(t.text, word)
	case SymbolToken:
		return string(t.text) == word
	}
	return false
}

// Name returns the identifier that a word or a quoted name stands for, and otherwise nothing.
func (t Token) Name() string {
	if t.Kind == WordToken {
		return LowerASCII(string(t.text))
	}
	var name []byte
	for i := 1; t.Kind == QuotedToken && i < len(t.text)-1; i++ {
		if name = append(name, t.text[i]); t.text[i] == '"' {
			i++
		}
	}
	return string(name)
}

// Number returns the n of $n, or 0 if no Bind can have that parameter.
func (t Token) Number() (n int) {
	for _, digit := range t.text[1:] {
		if n = 10*n + int(digit-'0'); n > 1<<16 {
			return 0
		}
	}
	return n
}

// StringValue returns the value of a string literal. It fails for other tokens, and for unusual kinds of strings.
func (t Token) StringValue() ([]byte, bool) {
	if t.Kind != LiteralToken || t.literal < StringLiteral {
		return nil, false
	}
	return AppendString(nil, t.text, t.literal)
}

// Lexer yields the tokens of a text, without comments. A copy goes on independently.
type Lexer struct{ lexer lexer }

// NewLexer returns a Lexer. backslashes says that standard_conforming_strings is off.
func NewLexer(text []byte, backslashes bool) Lexer {
	return Lexer{lexer{text: text, backslashes: backslashes}}
}

// Next returns the next token.
func (x *Lexer) Next() Token {
	l := &x.lexer
	kind := l.next()
	for kind == commentToken {
		kind = l.next()
	}
	t := Token{Kind: SymbolToken, Start: l.start, literal: l.literal}
	switch first := ByteAt(l.text, l.start); {
	case kind == endToken:
		t.Kind = EndToken
	case kind == wordToken:
		t.Kind = WordToken
	case kind == literalToken:
		t.Kind = LiteralToken
	case first == '$' && l.end > l.start+1:
		t.Kind = ParameterToken
	case first == '"':
		for t.Kind = QuotedToken; ByteAt(l.text, l.end) == '"'; {
			l.next()
		}
	}
	t.End, t.text = l.end, l.text[t.Start:l.end]
	return t
}
