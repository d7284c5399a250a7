package insert

import "ringside/internal/sql/syntax"

// layout is an INSERT cut into its clauses. Its texts alias the statement.
type layout struct {
	with          []byte // the WITH clause before INSERT
	target        []byte // INSERT INTO name AS alias
	schema, table string
	list          []listed // nil: the statement names no columns
	overriding    string   // system, user, or empty
	rows          [][]cell // of VALUES; one without cells for DEFAULT VALUES
	query         []byte   // in place of rows
	tail          []byte   // ON CONFLICT and RETURNING

	conflict, returning bool
	// skipping is the length of ON CONFLICT DO NOTHING, without a target, at the start of tail; otherwise 0.
	skipping int
}

// listed is an entry of the column list.
type listed struct {
	name string
	text []byte
	part bool // it names a field or an element of the column
}

// cell is what one row has for one column.
type cell struct {
	kind   cellKind
	nested bool   // the expression has brackets, as a call or a subquery does
	text   []byte // of the expression or the value; a value of nil is NULL
}

type cellKind uint8

const (
	defaultCell    cellKind = iota
	expressionCell          // as the client has written it
	valueCell               // evaluated
	idCell                  // drawn from a sequence
)

// reader reads the tokens of a text, and knows the present one.
type reader struct {
	syntax.Token
	text     []byte
	lexer    syntax.Lexer
	previous syntax.Token
}

func newReader(text []byte, backslashes bool) *reader {
	r := &reader{text: text, lexer: syntax.NewLexer(text, backslashes)}
	r.advance()
	return r
}

func (r *reader) advance()    { r.previous, r.Token = r.Token, r.lexer.Next() }
func (r *reader) ended() bool { return r.Kind == syntax.EndToken }

// at reports whether the next tokens are these words.
func (r *reader) at(words ...string) bool {
	t, ahead := r.Token, r.lexer
	for _, word := range words {
		if !t.Is(word) {
			return false
		}
		t = ahead.Next()
	}
	return true
}

// accept is at, and passes the words if they are there.
func (r *reader) accept(words ...string) bool {
	if !r.at(words...) {
		return false
	}
	for range words {
		r.advance()
	}
	return true
}

// since returns the text from an offset to the end of the last token that was passed.
func (r *reader) since(start int) []byte { return r.text[start:max(start, r.previous.End)] }

// until passes tokens until stop holds outside of brackets. It reports whether it has passed any bracket.
func (r *reader) until(stop func() bool) (text []byte, nested bool) {
	start := r.Start
	for depth := 0; !r.ended() && (depth > 0 || !stop()); r.advance() {
		switch {
		case r.Is("("), r.Is("["):
			depth, nested = depth+1, true
		case r.Is(")"), r.Is("]"):
			depth--
		}
	}
	return r.since(start), nested
}

func (r *reader) atEndOfItem() bool { return r.Is(",") || r.Is(")") }

// atClause is at for a clause whose first word may also be a label.
func (r *reader) atClause(words ...string) bool {
	return r.at(words...) && !r.previous.Is("as") && !r.previous.Is(".")
}

func (r *reader) atReturning() bool { return r.atClause("returning") }

func (r *reader) atConflict() bool {
	return r.atClause("on", "conflict", "(") || r.atClause("on", "conflict", "on") || r.atClause("on", "conflict", "do")
}

func (r *reader) atTail() bool { return r.ended() || r.atConflict() || r.atReturning() }

// name reads the last two parts of a qualified name.
func (r *reader) name() (schema, name string) {
	for more := true; more; more = r.accept(".") {
		schema, name = name, r.Name()
		r.advance()
	}
	return schema, name
}

// cut takes an INSERT apart. It fails for the few spellings that it does not know, such as U&"name".
func cut(text []byte, backslashes bool) (l layout, ok bool) {
	r := newReader(text, backslashes)
	l.with, _ = r.until(func() bool { return r.at("insert", "into") })
	start := r.Start
	if !r.accept("insert", "into") {
		return l, false
	}
	if l.schema, l.table = r.name(); r.accept("as") {
		r.advance()
	}
	if l.target = r.since(start); r.Is("&") {
		return l, false
	}
	l.list = r.columnList()
	if r.accept("overriding") {
		l.overriding = r.Name()
		r.advance()
		r.accept("value")
	}
	source := *r
	if l.rows = r.values(); l.rows == nil || !r.atTail() {
		*r, l.rows = source, nil
		l.query, _ = r.until(r.atTail)
	}
	start, l.conflict = r.Start, r.atConflict()
	if r.accept("on", "conflict", "do", "nothing") {
		l.skipping = len(r.since(start))
	}
	r.until(r.atReturning)
	l.returning = !r.ended()
	r.until(r.ended)
	l.tail = r.since(start)
	return l, l.rows != nil || len(l.query) > 0
}

func (r *reader) columnList() (list []listed) {
	isQuery := r.at("(", "(") || r.at("(", "select") || r.at("(", "with") || r.at("(", "table") || r.at("(", "values", "(")
	if isQuery || !r.accept("(") {
		return nil
	}
	for more := true; more; more = r.accept(",") {
		first := r.Token
		text, _ := r.until(r.atEndOfItem)
		list = append(list, listed{name: first.Name(), text: text, part: len(text) > len(first.Text())})
	}
	r.accept(")")
	return list
}

// values reads the rows of VALUES, or returns nil.
func (r *reader) values() (rows [][]cell) {
	if r.accept("default", "values") {
		return [][]cell{nil}
	}
	width := 0
	for more := r.accept("values"); more && r.accept("("); more = r.accept(",") {
		row := make([]cell, 0, width)
		for more := true; more; more = r.accept(",") {
			row = append(row, r.cell())
		}
		if !r.accept(")") || len(rows) > 0 && len(row) != width {
			return nil
		}
		rows, width = append(rows, row), len(row)
	}
	return rows
}

func (r *reader) cell() cell {
	first := *r
	text, nested := r.until(r.atEndOfItem)
	for first.Is("(") { // a server takes (DEFAULT) too
		first.advance()
	}
	if first.Is("default") {
		return cell{kind: defaultCell}
	}
	return cell{kind: expressionCell, nested: nested, text: text}
}

// mentions reports whether a text has one of these words, or a quoted name that is spelled so.
func mentions(text []byte, backslashes bool, words ...string) bool {
	for r := newReader(text, backslashes); !r.ended(); r.advance() {
		for _, word := range words {
			if r.Is(word) || r.Kind == syntax.QuotedToken && r.Name() == word {
				return true
			}
		}
	}
	return false
}

// HasQuery reports whether an INSERT may take its rows from a query, so that its length says nothing of their number.
func HasQuery(text []byte, backslashes bool) bool {
	return mentions(text, backslashes, "select", "table")
}
