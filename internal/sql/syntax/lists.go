package syntax

import (
	"bytes"
	"cmp"
	"slices"
)

// A tree takes about a hundred times the memory of its text, and what makes a statement long is nearly always a list of
// values. This file finds such lists by their tokens, so that most of their elements need not be parsed.

// List is the beginning of the rows of VALUES, or of the values of IN or ARRAY, as far as its elements are simple: they
// have no subquery, no comment, no quoted name, and no call or type with arguments.
type List struct {
	Elements []Element
	Rows     bool // of VALUES: each element is in parentheses
	// Constants is the number of the first elements that have only literals, signs, casts, NULL, TRUE and FALSE, and
	// whose values do not depend on the time.
	Constants int
}

func (l *List) add(e Element, constant bool) {
	if constant && l.Constants == len(l.Elements) {
		l.Constants++
	}
	l.Elements = append(l.Elements, e)
}

// Element is an element of a List.
type Element struct {
	Start, End          int32 // in Text
	Literal, EndLiteral int32 // its range in Literals
}

// LongList is the number of elements from which a list is worth finding.
const LongList = 32

// Lists returns the long lists of a query or of a statement that writes rows, in the order of the text.
func (s *Scanned) Lists() (lists []List) {
	if len(s.Literals) < LongList || !s.isQuery() {
		return nil
	}
	r := listReader{text: s, lexer: s.lexer()}
	for previous, kind := endToken, r.next(); kind != endToken; kind = r.next() {
		if kind == wordToken && previous != dotToken {
			count, ahead := 0, r
			if ahead.list(func(Element, bool) { count++ }); count >= LongList {
				list := List{Elements: make([]Element, 0, count), Rows: IsWord(r.token(), "values")}
				r.list(list.add)
				lists = append(lists, list)
			}
		}
		if kind != commentToken {
			previous = kind
		}
	}
	return lists
}

// lexer returns one that finds the tokens which the Scanner has found.
func (s *Scanned) lexer() lexer {
	escaped := func(l Literal) bool { return l.Kind == BackslashStringLiteral }
	return lexer{text: s.Text, backslashes: slices.ContainsFunc(s.Literals, escaped)}
}

// listReader is a lexer that counts literals. A copy goes on independently.
type listReader struct {
	lexer
	text     *Scanned
	literals int32
}

func (r *listReader) next() tokenKind {
	kind := r.lexer.next()
	if kind == literalToken {
		r.literals++
	}
	return kind
}

// list reads the list that the present word begins, if it does, up to the end of its last simple element.
func (r *listReader) list(found func(e Element, constant bool)) {
	rows := IsWord(r.token(), "values")
	if !rows && (!IsWord(r.token(), "in") && !IsWord(r.token(), "array") || r.next() != openToken) {
		return
	}
	for ahead := *r; ; {
		e, constant, ok := ahead.element(rows)
		if !ok {
			return
		}
		found(e, constant)
		if *r = ahead; ahead.next() != commaToken {
			return
		}
	}
}

// maxElementDepth bounds how often the tokens of lists within lists are read.
const maxElementDepth = 4

// element reads an element. It fails unless that is simple.
func (r *listReader) element(row bool) (e Element, constant, ok bool) {
	e.Literal, constant = r.literals, true
	var casts, now, named, inType bool // named: the last token was a word. inType: it belongs to a cast.
	for depth, first := 0, true; ; first = false {
		start, end, literals := r.start, r.end, r.literals
		kind := r.next()
		if first {
			if e.Start = int32(r.start); row && kind != openToken {
				return e, false, false
			}
		} else if depth == 0 && (row || kind == commaToken || kind == closeToken) {
			r.start, r.end, r.literals = start, end, literals
			e.End, e.EndLiteral = int32(end), literals
			return e, constant && !(casts && now), true
		}
		switch token := r.token(); kind {
		case openToken:
			if ahead := r.lexer; named && token[0] == '(' && ahead.next() != closeToken {
				return e, false, false
			}
			depth++
		case closeToken:
			depth--
		case literalToken:
			now = now || r.text.MayBeNow(r.literals-1)
		case wordToken:
			if keywordOf(token) == queryWord {
				return e, false, false
			}
			constant = constant && (inType || IsWord(token, "null") || IsWord(token, "true") || IsWord(token, "false"))
		case symbolToken:
			casts = casts || token[0] == ':'
			constant = constant && (token[0] == ':' || token[0] == '-')
		case commaToken:
		case dotToken:
			constant = false
		default:
			if ByteAt(token, 0) != '$' {
				return e, false, false
			}
			constant = false
		}
		if depth < 0 || depth > maxElementDepth || depth == 0 && kind == commaToken {
			return e, false, false
		}
		inType = kind == symbolToken && r.start > 0 && string(r.lexer.text[r.start-1:r.end]) == "::"
		named = kind == wordToken
	}
}

// MayBeNow reports whether a literal is the string 'now', which a cast turns into the time, or one that cannot be read.
func (s *Scanned) MayBeNow(index int32) bool {
	text, kind := s.LiteralText(index), s.Literals[index].Kind
	switch {
	case kind < StringLiteral:
		return false
	case kind == StringLiteral && !bytes.ContainsAny(text, "\r\n"): // it has no continuation
		return IsWord(text, "'now'")
	}
	value, ok := AppendString(nil, text, kind)
	return !ok || IsWord(value, "now")
}

// Repeats tells for which other literals those in a tree stand.
type Repeats []repeat

// repeat is an element of a list that stands for all those of its shape.
type repeat struct {
	Element
	offsets []int32
}

// Of returns what to add to the index of a literal to get those that it stands for, besides itself. The result is
// shared: read only.
func (r Repeats) Of(literal int32) []int32 {
	i, found := slices.BinarySearchFunc(r, literal, func(r repeat, literal int32) int {
		if r.Literal <= literal && literal < r.EndLiteral {
			return 0
		}
		return cmp.Or(cmp.Compare(r.Literal, literal), -1) // an element without literals comes before the next
	})
	if !found {
		return nil
	}
	return r[i].offsets
}

// repeats returns the first element of each shape in each long list. It calls drop for each other one, with the end of
// the element before it.
func (s *Scanned) repeats(drop func(from int32, e Element)) (all Repeats) {
	var shape []byte
	for _, list := range s.Lists() {
		first := map[string]int{}
		for i, e := range list.Elements {
			at := e.Start
			shape = shape[:0]
			for _, l := range s.Literals[e.Literal:e.EndLiteral] {
				shape, at = append(append(shape, s.Text[at:l.Start]...), 0, byte(l.Kind)), l.End
			}
			shape = append(shape, s.Text[at:e.End]...)
			if kept, seen := first[string(shape)]; seen {
				all[kept].offsets = append(all[kept].offsets, e.Literal-all[kept].Literal)
				drop(list.Elements[i-1].End, e)
			} else {
				first[string(shape)], all = len(all), append(all, repeat{Element: e})
			}
		}
	}
	return all
}
