package sqlroute

import "slices"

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

// Is reports whether the token is a keyword or a symbol, which is given in lower case.
func (t Token) Is(word string) bool {
	switch t.Kind {
	case WordToken:
		return isWord(t.text, word)
	case SymbolToken:
		return string(t.text) == word
	}
	return false
}

// Name returns the identifier that a word or a quoted name stands for, and otherwise nothing.
func (t Token) Name() string {
	if t.Kind == WordToken {
		return lowerASCII(string(t.text))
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
	return appendString(nil, t.text, t.literal)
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
	switch first := byteAt(l.text, l.start); {
	case kind == endToken:
		t.Kind = EndToken
	case kind == wordToken:
		t.Kind = WordToken
	case kind == literalToken:
		t.Kind = LiteralToken
	case first == '$' && l.end > l.start+1:
		t.Kind = ParameterToken
	case first == '"':
		for t.Kind = QuotedToken; byteAt(l.text, l.end) == '"'; {
			l.next()
		}
	}
	t.End, t.text = l.end, l.text[t.Start:l.end]
	return t
}

// Assigned is Stored for an expression that is a literal or a parameter, with casts that have no modifiers. It fails
// for any other expression, and for NULL.
func (k *KeyReader) Assigned(r Relation, expression Lexer, params *Params, utf8 bool) (Key, bool) {
	var o operand
	t := expression.Next()
	if o.negative = t.Is("-"); o.negative {
		t = expression.Next()
	}
	switch t.Kind {
	case ParameterToken:
		o.param = paramOperand(int32(t.Number())).param
	case LiteralToken:
	default:
		return Key{}, false
	}
	for colon := expression.Next(); colon.Kind != EndToken; colon = expression.Next() {
		ok := colon.Is(":") && expression.Next().Is(":")
		if ok {
			o, ok = o.castTo([]string{typeName(expression.Next())}, false)
		}
		if !ok {
			return Key{}, false
		}
	}
	k.reader.reset(&Scanned{Text: t.text, Literals: []Literal{{End: int32(len(t.text)), Kind: t.literal}}}, params, utf8)
	var space [1]Key
	keys, result := k.reader.appendKeys(space[:0], &o, r.key, assigned)
	if result != keyFound {
		return Key{}, false
	}
	return keys[0], true
}

// typeName returns the name that the parser gives to a type of one word.
func typeName(t Token) string {
	switch {
	case t.Is("smallint"):
		return "int2"
	case t.Is("int"), t.Is("integer"):
		return "int4"
	case t.Is("bigint"):
		return "int8"
	}
	return t.Name()
}

// Calls reports whether the statement itself calls a built-in function.
func (s *Statement) Calls(name string) bool {
	return slices.ContainsFunc(s.functions, func(f objectName) bool {
		return f.name == name && (f.schema == "" || isSystemSchema(f.schema))
	})
}

// Inserts reports whether the statement is an INSERT.
func (s *Statement) Inserts() bool { return s.method == Insert }
