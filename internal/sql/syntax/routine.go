package syntax

import "slices"

// Routine is the SQL in the body of a function in PL/pgSQL or SQL, without its control flow. The parser's own reader of
// PL/pgSQL has no catalog, and so refuses bodies that assign to a field of a row type.
type Routine struct {
	// Statements are in the order of the body. An expression stands as a SELECT of it, and INTO is left out. A piece of
	// the body that is not understood is among them as it is, and does not parse.
	Statements  []string
	Variables   []Variable
	Assignments []Assignment
	Dynamic     bool // it has EXECUTE
	// ColumnsFirst says that a column may hide a variable of its name, as #variable_conflict can declare.
	ColumnsFirst bool
}

// Variable is a declaration.
type Variable struct {
	Name string
	Type []string // its names and symbols, as in {"users", ".", "id", "%", "type"}
}

// Assignment is any way in which a variable gets a value.
type Assignment struct {
	Target []string // the parts of its name
	Value  string   // an expression; empty: unknown
}

// ReadRoutine splits a body. It never fails.
func ReadRoutine(body string) Routine {
	r := routineReader{body: body}
	lexer := NewLexer([]byte(body), false)
	var all tokens
	for t := lexer.Next(); t.Kind != EndToken; t = lexer.Next() {
		all = append(all, t)
	}
	for len(all) > 0 {
		var piece tokens
		piece, all = all.cut(";")
		for len(piece) > 0 {
			piece = r.read(piece)
		}
	}
	return r.Routine
}

type tokens []Token

// at reports whether the token at i is one of the words.
func (ts tokens) at(i int, words ...string) bool {
	return i < len(ts) && slices.ContainsFunc(words, ts[i].Is)
}

// from returns the tokens from i on, if there are any.
func (ts tokens) from(i int) tokens { return ts[min(i, len(ts)):] }

// index returns the place of the first of the words that is outside all brackets, or else the length.
func (ts tokens) index(words ...string) int {
	depth := 0
	for i := range ts {
		switch {
		case depth == 0 && ts.at(i, words...):
			return i
		case ts.at(i, "(", "["):
			depth++
		case ts.at(i, ")", "]"):
			depth--
		}
	}
	return len(ts)
}

// cut returns the tokens around that place.
func (ts tokens) cut(words ...string) (before, after tokens) {
	i := ts.index(words...)
	return ts[:i], ts.from(i + 1)
}

// name returns the parts of the name that the tokens begin with, and the tokens after it.
func (ts tokens) name() (parts []string, rest tokens) {
	for len(ts) > 0 && (ts[0].Name() != "" || ts[0].Kind == ParameterToken) {
		if parts = append(parts, ts[0].word()); !ts.at(1, ".") {
			return parts, ts[1:]
		}
		ts = ts[2:]
	}
	return parts, ts
}

// word returns the name that a token stands for, or else its text.
func (t Token) word() string {
	if name := t.Name(); name != "" {
		return name
	}
	return string(t.text)
}

type routineReader struct {
	Routine
	body      string
	declaring bool
}

func (r *routineReader) text(ts tokens) string {
	if len(ts) == 0 {
		return ""
	}
	return r.body[ts[0].Start:ts[len(ts)-1].End]
}

func (r *routineReader) expression(ts tokens) {
	if len(ts) > 0 {
		r.Statements = append(r.Statements, "select "+r.text(ts))
	}
}

// read takes what a piece up to a semicolon begins with, and returns the rest.
func (r *routineReader) read(ts tokens) (rest tokens) {
	var head tokens
	switch target, after := ts.name(); {
	case ts.at(0, "#"):
		r.ColumnsFirst = r.ColumnsFirst || ts.at(2, "use_column")
		return ts.from(3)
	case ts.at(0, "<"): // <<label>>
		return ts.from(5)
	case ts.at(0, "declare", "begin"):
		r.declaring = ts.at(0, "declare")
		return ts[1:]
	case r.declaring:
		r.declaration(ts)
	case ts.at(0, "else", "loop", "exception") && !after.at(0, ":", "="):
		return ts[1:]
	case ts.at(0, "if", "elsif", "elseif", "when", "while"):
		head, rest = ts[1:].cut("then", "loop")
		r.expression(head)
	case ts.at(0, "case"):
		i := ts.index("when")
		r.expression(ts[1:i])
		return ts[i:]
	case ts.at(0, "for", "foreach"):
		head, rest = ts[1:].cut("loop")
		r.loop(head)
	case len(target) > 0 && after.at(0, ":", "=", "["):
		subscripts, value := after.cut("=")
		r.assign(target, value, len(subscripts) > 1)
	default:
		r.simple(ts)
	}
	return rest
}

func (r *routineReader) assign(target []string, value tokens, part bool) {
	r.expression(value)
	if part {
		value = nil
	}
	r.Assignments = append(r.Assignments, Assignment{target, r.text(value)})
}

// assignAll notes that every name among the tokens may get any value.
func (r *routineReader) assignAll(ts tokens) {
	for len(ts) > 0 {
		target, rest := ts.name()
		if ts = rest; target == nil {
			ts = ts[1:]
		} else {
			r.assign(target, nil, false)
		}
	}
}

func (r *routineReader) declaration(ts tokens) {
	name := []string{ts[0].word()}
	switch {
	case ts.at(1, "alias"):
		other, _ := ts.from(3).name()
		r.Variables = append(r.Variables, Variable{Name: name[0], Type: []string{"alias"}})
		r.assign(name, ts.from(3), false)
		r.assign(other, ts[:1], false)
	case ts.at(1, "cursor", "scroll", "no"):
		parameters, query := ts.cut("for", "is")
		r.assignAll(parameters)
		r.query(query)
	default:
		declared, value := ts[1:].cut("=", "default")
		if declared.at(0, "constant") {
			declared = declared[1:]
		}
		declared, _ = declared.cut(":", "not", "collate")
		v := Variable{Name: name[0]}
		for _, t := range declared {
			v.Type = append(v.Type, t.word())
		}
		if r.Variables = append(r.Variables, v); len(value) > 0 {
			r.assign(name, value, false)
		}
	}
}

// loop takes what is between FOR and LOOP.
func (r *routineReader) loop(head tokens) {
	targets, source := head.cut("in")
	r.assignAll(targets)
	switch {
	case source.at(0, "array", "reverse"):
		r.expression(source[1:])
	case source.at(0, "select", "with", "values", "table", "insert", "update", "delete", "merge", "execute"):
		r.query(source)
	default:
		r.expression(source)
	}
}

// simple takes a statement that contains no others.
func (r *routineReader) simple(ts tokens) {
	switch {
	case ts.at(0, "end", "null", "close", "commit", "rollback"):
	case ts.at(0, "return") && ts.at(1, "query"):
		r.query(ts[2:])
	case ts.at(0, "return") && ts.at(1, "next"):
		r.expression(ts[2:])
	case ts.at(0, "return", "perform", "assert"):
		r.expression(ts[1:])
	case ts.at(0, "exit", "continue"):
		_, condition := ts.cut("when")
		r.expression(condition)
	case ts.at(0, "raise"):
		if ts = ts[1:]; ts.at(0, "debug", "log", "info", "notice", "warning", "exception") {
			ts = ts[1:]
		}
		arguments, options := ts.cut("using")
		r.expression(arguments)
		r.expression(options)
	case ts.at(0, "open") && ts.index("for") < len(ts):
		r.query(ts.from(ts.index("for") + 1))
	case ts.at(0, "open"):
		r.expression(ts[1:])
	case ts.at(0, "get", "fetch", "move"):
		r.assignAll(ts[1:])
	case ts.at(0, "call"): // its arguments may be INOUT
		r.query(ts)
		r.assignAll(ts[1:])
	default:
		r.query(ts)
	}
}

// query takes a statement of SQL, or EXECUTE.
func (r *routineReader) query(ts tokens) {
	before, after := r.into(ts)
	if !ts.at(0, "execute") {
		r.Statements = append(r.Statements, r.text(before)+" "+r.text(after))
		return
	}
	r.Dynamic = true
	for _, part := range []tokens{before[1:], after} {
		text, arguments := part.cut("using")
		r.expression(text)
		r.expression(arguments)
	}
}

// into notes the targets of INTO, and returns the tokens around that clause.
func (r *routineReader) into(ts tokens) (before, after tokens) {
	at := 0
	for ; at < len(ts); at++ {
		if at += ts[at:].index("into"); at == len(ts) || at == 0 || !ts.at(at-1, "insert", "merge") {
			break
		}
	}
	if at == 0 || at >= len(ts) || ts.at(0, "import") {
		return ts, nil
	}
	if after = ts[at+1:]; after.at(0, "strict") {
		after = after[1:]
	}
	for {
		var target []string
		target, after = after.name()
		if r.assign(target, nil, false); !after.at(0, ",") {
			return ts[:at], after
		}
		after = after[1:]
	}
}
