package insert

import (
	"slices"
	"strconv"

	"ringside/internal/sql/syntax"
)

// writer puts a statement together. It numbers the parameters anew, so that a shard is sent only its own.
type writer struct {
	Query
	backslashes bool
	renumbers   bool
	numbers     map[int]int // by the client's number
}

func (s *insert) writer() *writer {
	return &writer{backslashes: s.Backslashes, renumbers: s.Params != nil && len(s.Params.Values) > 0}
}

func (w *writer) own(texts ...string) *writer {
	for _, text := range texts {
		w.SQL = append(w.SQL, text...)
	}
	return w
}

// comma begins the item of a list that has an index.
func (w *writer) comma(index int) *writer {
	if index > 0 {
		w.own(", ")
	}
	return w
}

// client appends a piece of the client's statement.
func (w *writer) client(text []byte) *writer {
	copied, lexer := 0, syntax.NewLexer(text, w.backslashes)
	for t := lexer.Next(); w.renumbers && t.Kind != syntax.EndToken; t = lexer.Next() {
		if t.Kind != syntax.ParameterToken {
			continue
		}
		if w.numbers == nil {
			w.numbers = map[int]int{}
		}
		n := t.Number()
		if w.numbers[n] == 0 {
			w.Arguments = append(w.Arguments, Argument{Param: n})
			w.numbers[n] = len(w.Arguments)
		}
		w.SQL, copied = append(w.SQL, text[copied:t.Start]...), t.End
		w.parameter(w.numbers[n])
	}
	w.SQL = append(w.SQL, text[copied:]...)
	return w
}

func (w *writer) parameter(n int) { w.SQL = strconv.AppendInt(append(w.SQL, '$'), int64(n), 10) }

// argument appends a new parameter. Without a type it takes that of its context.
func (w *writer) argument(value []byte, typeName string) *writer {
	w.Arguments = append(w.Arguments, Argument{Text: value})
	if w.parameter(len(w.Arguments)); typeName != "" {
		w.own("::", typeName)
	}
	return w
}

// head appends all that comes before the rows.
func (w *writer) head(s *insert) *writer {
	if len(s.with) > 0 {
		w.client(s.with).own(" ")
	}
	w.client(s.target).own(" (")
	for i := range s.columns {
		w.comma(i).client(s.columns[i].text)
	}
	// The server that has accepted the client's statement has refused the values that it must not give.
	if w.own(")"); slices.ContainsFunc(s.columns, func(c column) bool { return c.Identity == "a" }) {
		w.own(" overriding system value")
	}
	return w
}

// end appends all that follows the rows.
func (w *writer) end(s *insert, returnsKey bool) Query {
	if len(s.tail) > 0 {
		w.own(" ").client(s.tail)
	}
	if returnsKey {
		w.SQL = appendName(append(w.SQL, ", "...), s.relation.Column)
		w.own("::pg_catalog.text")
	}
	return w.Query
}

// writeValues returns the INSERT of some rows, as VALUES.
func (s *insert) writeValues(rows []int, returnsKey bool) Query {
	w := s.writer().head(s).own(" values ")
	if len(rows) == 0 { // a sample needs a row
		w.own("(")
		for i := range s.columns {
			w.comma(i).own("null")
		}
		w.own(")")
	}
	for i, row := range rows {
		w.comma(i).own("(")
		for j := range s.columns {
			w.comma(j).cell(s.columns[j].cells[row])
		}
		w.own(")")
	}
	return w.end(s, returnsKey)
}

// cell appends a value. New ones are literals, since the client's rows may have used up all parameters.
func (w *writer) cell(c cell) {
	switch {
	case c.kind == defaultCell:
		w.own("default")
	case c.kind == expressionCell:
		w.client(c.text)
	case c.text == nil:
		w.own("null")
	case c.kind == idCell:
		w.SQL = append(w.SQL, c.text...)
	default:
		w.SQL = appendQuoted(append(w.SQL, 'E'), c.text, '\'', true)
	}
}

// writeArrays returns the INSERT of some evaluated rows, as one array for each column. Neither the sidecar nor the
// shard has to parse those.
func (s *insert) writeArrays(rows []int, returnsKey bool) (Query, error) {
	w := s.writer().head(s).own(" select ")
	for i := range s.columns {
		cast, err := s.castOf(&s.columns[i])
		if err != nil {
			return Query{}, err
		}
		value := "c" + strconv.Itoa(i)
		if cast != "" {
			value += "::" + cast
		}
		w.comma(i)
		if s.starts == nil || i == s.key || !s.columns[i].takesTime() {
			w.own(value)
			continue
		}
		w.own("case when ", value, " operator(pg_catalog.=) any (").argument(s.starts.text(), cast+"[]")
		w.own(") then pg_catalog.now()::", cast, " else ", value, " end")
	}
	w.own(" from rows from (")
	for i := range s.columns {
		var values arrayText
		for _, row := range rows {
			values.add(s.columns[i].cells[row].text)
		}
		w.comma(i).own("pg_catalog.unnest(").argument(values.text(), "pg_catalog.text[]").own(")")
	}
	w.own(") source (")
	for i := range s.columns {
		w.comma(i).own("c", strconv.Itoa(i))
	}
	return w.own(")").end(s, returnsKey), nil
}

func appendName(dst []byte, name string) []byte { return appendQuoted(dst, []byte(name), '"', false) }

// appendQuoted doubles the quote, and backslashes if they escape.
func appendQuoted(dst, text []byte, quote byte, escapes bool) []byte {
	dst = append(dst, quote)
	for _, c := range text {
		if c == quote || c == '\\' && escapes {
			dst = append(dst, c)
		}
		dst = append(dst, c)
	}
	return append(dst, quote)
}

// arrayText builds the text of an array.
type arrayText []byte

// add appends an element; nil is NULL.
func (a *arrayText) add(value []byte) {
	if *a = append(*a, ','); value == nil {
		*a = append(*a, "NULL"...)
		return
	}
	*a = append(*a, '"')
	for _, c := range value {
		if c == '"' || c == '\\' {
			*a = append(*a, '\\')
		}
		*a = append(*a, c)
	}
	*a = append(*a, '"')
}

func (a arrayText) text() []byte {
	if len(a) == 0 {
		return []byte("{}")
	}
	a[0] = '{'
	return append(a, '}')
}
