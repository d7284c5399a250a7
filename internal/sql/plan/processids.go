package plan

import (
	"encoding/binary"
	"slices"
	"strconv"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// This file reads the few forms in which applications ask for a process id, or signal one. It goes by the text, whose
// literals a Statement does not have.

// maxProcessText bounds the texts that are read for these forms.
const maxProcessText = 4 << 10

// Span is a part of a text.
type Span struct{ Start, End int }

// SignalCall is a call of pg_cancel_backend or pg_terminate_backend.
type SignalCall struct {
	Span
	Function string
	Argument Span
	// PID is its first argument if that is a literal or a parameter, and otherwise 0. Own says that it is
	// pg_backend_pid().
	PID int64
	Own bool
	// Alone says that it has one argument, and is all that the statement does.
	Alone bool

	ofActivity bool // its first argument is a column named pid
}

// ProcessText is a statement that names pg_backend_pid or a function that signals.
type ProcessText struct {
	statement *Statement
	tokens    []syntax.Token
	params    *bind.Params
}

// Signals reports whether the statement names a function that signals a process.
func (s *Statement) Signals() bool { return s.signals }

// ProcessText reads the text of a SELECT. That of any other statement has none of the forms.
func (s *Statement) ProcessText(text []byte, backslashes bool, params *bind.Params) ProcessText {
	p := ProcessText{statement: s, params: params}
	if lexer := syntax.NewLexer(text, backslashes); len(text) <= maxProcessText {
		for t := lexer.Next(); t.Kind != syntax.EndToken; t = lexer.Next() {
			p.tokens = append(p.tokens, t)
		}
	}
	if !p.at(0).Is("select") {
		p.tokens = nil
	}
	return p
}

func (p ProcessText) at(i int) syntax.Token {
	if i < 0 || i >= len(p.tokens) {
		return syntax.Token{}
	}
	return p.tokens[i]
}

// name returns where a name that begins at i has its last part.
func (p ProcessText) name(i int) int {
	for p.at(i + 1).Is(".") {
		i += 2
	}
	return i
}

// call returns the built-in function whose call begins at i, and where its arguments begin.
func (p ProcessText) call(i int) (function string, arguments int) {
	last := p.name(i)
	if p.at(i-1).Is(".") || last > i && p.at(i).Name() != "pg_catalog" || !p.at(last+1).Is("(") {
		return "", 0
	}
	return p.at(last).Name(), last + 2
}

// value reads a literal or a parameter with its casts, and returns where the next token is.
func (p ProcessText) value(i int) (value []byte, isBinary bool, next int) {
	switch t := p.at(i); {
	case t.Kind == syntax.ParameterToken && t.Number() > 0 && t.Number() <= len(p.params.Values):
		value, isBinary = p.params.Values[t.Number()-1], p.params.IsBinary(t.Number()-1)
	case t.Kind == syntax.LiteralToken:
		if text, isString := t.StringValue(); isString {
			value = text
		} else if first := t.Text()[0]; first >= '0' && first <= '9' {
			value = t.Text()
		}
	}
	for next = i + 1; p.at(next).Is(":") && p.at(next+1).Is(":"); {
		next = p.name(next+2) + 1
	}
	return value, isBinary, next
}

// topLevel calls visit for each token that is outside all brackets.
func (p ProcessText) topLevel(visit func(i int)) {
	depth := 0
	for i, t := range p.tokens {
		switch {
		case t.Is("("), t.Is("["):
			depth++
		case t.Is(")"), t.Is("]"):
			depth--
		case depth == 0:
			visit(i)
		}
	}
}

// OwnIDs returns the calls of pg_backend_pid that are results of a SELECT without FROM. Any other call is for a
// comparison with what the server itself shows.
func (p ProcessText) OwnIDs() (calls []Span) {
	from := false
	p.topLevel(func(i int) {
		from = from || p.at(i).Is("from")
		function, end := p.call(i)
		next := p.at(end + 1)
		if function == "pg_backend_pid" && (i == 1 || p.at(i-1).Is(",")) && p.at(end).Is(")") &&
			(next.Kind != syntax.SymbolToken || next.Is(",") || next.Is(":")) {
			calls = append(calls, Span{p.at(i).Start, p.at(end).End})
		}
	})
	if from {
		return nil
	}
	return calls
}

// Signals returns the calls that signal a process.
func (p ProcessText) Signals() (calls []SignalCall) {
	for i := range p.tokens {
		function, first := p.call(i)
		if !bind.Signals(function) {
			continue
		}
		c := SignalCall{Function: function}
		value, isBinary, next := p.value(first)
		switch inner, end := p.call(first); {
		case inner == "pg_backend_pid":
			c.Own, next = true, end+1
		case p.at(p.name(first)).Name() == "pid":
			c.ofActivity, next = true, p.name(first)+1
		case !isBinary:
			c.PID, _ = strconv.ParseInt(string(value), 10, 32) // the server reports what is no such number
		case len(value) == 4 || len(value) == 8:
			c.PID = int64(binary.BigEndian.Uint64(append(make([]byte, 8-len(value)), value...)))
		}
		if !p.at(next).Is(")") && !p.at(next).Is(",") {
			c = SignalCall{Function: function}
		}
		c.Span, c.Argument = Span{p.at(i).Start, p.at(next).End}, Span{p.at(first).Start, p.at(next).Start}
		rest := p.tokens[min(next+1, len(p.tokens)):]
		c.Alone = i == 1 && p.at(next).Is(")") && (len(rest) <= 1 || len(rest) == 2 && rest[0].Is("as"))
		calls = append(calls, c)
	}
	return calls
}

// SignalledDatabase returns the database of the processes that the statement signals, if it takes them all from
// pg_stat_activity with a condition datname = value. Otherwise it returns nil.
func (p ProcessText) SignalledDatabase() (name []byte) {
	relations, calls := p.statement.names.Relations, p.Signals()
	if len(relations) != 1 || relations[0].Name != "pg_stat_activity" || len(calls) == 0 ||
		slices.ContainsFunc(calls, func(c SignalCall) bool { return !c.ofActivity }) ||
		slices.ContainsFunc(p.tokens[1:], func(t syntax.Token) bool { return t.Is("select") }) {
		return nil
	}
	where, conjunction := false, true
	p.topLevel(func(i int) {
		t, column := p.at(i), p.name(i+1)
		where, conjunction = where || t.Is("where"), conjunction && !t.Is("or") && !t.Is("case")
		if where && (t.Is("where") || t.Is("and")) && p.at(column).Name() == "datname" && p.at(column+1).Is("=") {
			if value, _, next := p.value(column + 2); next == len(p.tokens) || p.at(next).Is("and") {
				name = value
			}
		}
	})
	if !conjunction {
		return nil
	}
	return name
}
