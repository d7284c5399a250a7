package syntax

import (
	"bytes"
	"slices"
	"strconv"
)

const (
	// FormList is the most elements that a list of values has in a form.
	FormList = 8
	// FormArray is the number of the parameter that stands for an array in a form.
	FormArray = FormList + 1
)

// AppendForm appends the statement's form: a valid statement with the same structure and none of its values. Each
// number becomes 1, each string '1', each parameter $1 and each truth value true. In a list of IN, ARRAY or VALUES the
// elements have 1, 2 and so on, up to FormList, and further ones are left out. The operand of ANY becomes the parameter
// FormArray. Of the comments only the kind of a hint stays. A position in GROUP BY or ORDER BY is no value, and stays.
//
// As with AppendNormalized, no value is left only if the text parses.
func (s *Scanned) AppendForm(dst []byte) []byte {
	switch {
	case s.Hint.Shard != nil:
		dst = append(dst, "/* ringside: shard=home */ "...)
	case s.Hint.Key != nil:
		dst = append(dst, "/* ringside: key=1 */ "...)
	}
	w := formWriter{lexer: s.lexer(), form: dst, levels: []formLevel{{number: 1}}}
	end := 0 // of the last token that is no comment
	for kind := w.next(); kind != endToken; kind = w.next() {
		if kind == commentToken {
			continue
		}
		if kind == commaToken || kind == closeToken {
			w.dropRepetition()
		} else if end > 0 && w.start > end {
			w.form = append(w.form, ' ')
		}
		w.write(kind)
		w.previous, end = w.token(), w.end
	}
	w.dropRepetition()
	return w.form
}

// formWriter turns the tokens of its lexer into a form.
type formWriter struct {
	lexer
	form     []byte
	levels   []formLevel // of the statement itself, and of each open bracket
	previous []byte      // the last token that is no comment
}

// formLevel is what is known within one pair of brackets.
type formLevel struct {
	number    int  // that stands for the values here
	list      bool // commas separate values or rows
	array     bool // it has the operand of ANY
	positions bool // commas separate the items of GROUP BY or ORDER BY
	// last and present are where the commas before a list's last two elements are in the form; 0: there is none.
	last, present int
}

func (w *formWriter) level() *formLevel { return &w.levels[len(w.levels)-1] }

func (w *formWriter) write(kind tokenKind) {
	token, level := w.token(), w.level()
	digit := byte('0' + level.number)
	isNumber := kind == literalToken && w.literal <= DecimalLiteral
	switch {
	case isNumber && w.isPosition():
	case isNumber:
		token = []byte{digit}
	case (kind == literalToken || token[0] == '$') && level.array && string(w.previous) == "(":
		token = []byte("$" + strconv.Itoa(FormArray))
	case kind == literalToken:
		token = []byte{'\'', digit, '\''}
	case token[0] == '$':
		token = []byte{'$', digit}
	case kind == wordToken && IsWord(token, "false") && isValue(kind, token, w.previous):
		token = []byte("true")
	case kind == wordToken:
		w.word(token)
	case kind == commaToken && level.list:
		level.number, level.last, level.present = min(level.number+1, FormList), level.present, len(w.form)
	case kind == openToken:
		inner := formLevel{number: level.number, array: isAnyWord(w.previous, "any", "some")}
		if isAnyWord(w.previous, "in", "array") {
			inner.list, inner.number = true, 1
		}
		w.levels = append(w.levels, inner)
	case kind == closeToken && len(w.levels) > 1:
		w.levels = w.levels[:len(w.levels)-1]
	}
	w.form = append(w.form, token...)
}

// word notes where lists and clauses begin and end.
func (w *formWriter) word(token []byte) {
	switch level := w.level(); {
	case IsWord(token, "values"):
		*level = formLevel{number: 1, list: true}
	case IsWord(token, "by"):
		level.positions = isAnyWord(w.previous, "group", "order")
	case endsClause(token), isAnyWord(token, "select", "with"):
		if level.list {
			level.number = 1
		}
		if level.present > 0 {
			w.form = bytes.TrimSuffix(w.form, []byte(" "))
			w.dropRepetition()
			w.form = append(w.form, ' ')
		}
		*level = formLevel{number: level.number}
	}
}

// dropRepetition follows an element of a list, and drops it if it equals the one before. Only elements beyond FormList
// can, unless they have no value.
func (w *formWriter) dropRepetition() {
	if l := w.level(); l.last > 0 && bytes.Equal(w.form[l.last:l.present], w.form[l.present:]) {
		w.form, l.last, l.present = w.form[:l.present], 0, l.last
	}
}

// isPosition reports whether the present number is a whole item of GROUP BY or ORDER BY.
func (w *formWriter) isPosition() bool {
	const longest = len("1664") // a query has no more columns
	if !w.level().positions || w.literal != IntegerLiteral || len(w.token()) > longest ||
		!IsWord(w.previous, "by") && string(w.previous) != "," {
		return false
	}
	ahead := w.lexer
	kind := ahead.next()
	for kind == commentToken {
		kind = ahead.next()
	}
	return kind == endToken || kind == commaToken || kind == closeToken ||
		endsClause(ahead.token()) || isAnyWord(ahead.token(), "asc", "desc", "nulls")
}

// endsClause reports whether a word begins a clause that may follow VALUES, GROUP BY or ORDER BY.
func endsClause(word []byte) bool {
	return isAnyWord(word, "having", "window", "order", "limit", "offset", "fetch", "for", "union", "intersect", "except",
		"on", "returning")
}

func isAnyWord(token []byte, words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return IsWord(token, word) })
}
