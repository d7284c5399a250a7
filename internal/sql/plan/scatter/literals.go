package scatter

import (
	"bytes"
	"math"
	"slices"
	"sort"
	"unicode/utf8"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/syntax"
)

// This file takes the client's literals out of a tree before it is planned, so that the planner cannot see their
// values. What the planner does need of them is recorded in a pattern, which other texts must fit:
//
//   - A position in ORDER BY, GROUP BY or DISTINCT ON, a type's modifier, 'now', and whatever this file does not know,
//     stay in the tree. Another text must have the same there.
//   - The planner compares the expressions that are computed after WHERE. Equal literals in those get one marker, and
//     another text must have equal and unequal ones in the same places.
//   - An integer has its type from its size, which must be the same wherever it can reach a column.

// pattern describes the texts that a plan is right for.
type pattern struct {
	shape    string
	rules    []rule   // by index of literal
	fixed    []string // the texts of the literals whose rule is sameText
	compared []comparedHole
}

// rule says what a literal must have in common with the one that was planned.
type rule uint8

const (
	sameText  rule = iota
	anyValue       // that is replaceable
	sameWidth      // of an integer; the result of width is added
)

// comparedHole is a literalHole that the planner may have compared.
type comparedHole struct {
	hole
	first int // the index of the first one with the same text
}

// maxCompared bounds the time in which fits compares holes in pairs. If there are more, all must keep their texts.
const maxCompared = 64

func (p *pattern) fits(text *syntax.Scanned) bool {
	if p.shape != string(text.Shape) || len(p.rules) != len(text.Literals) {
		return false
	}
	fixed := p.fixed
	for i, r := range p.rules {
		if r != sameText {
			if ruleOf(text, int32(i), r >= sameWidth) != r {
				return false
			}
		} else if fixed[0] == string(text.LiteralText(int32(i))) {
			fixed = fixed[1:]
		} else {
			return false
		}
	}
	for i := range p.compared {
		own := p.compared[i].source(text)
		first := slices.IndexFunc(p.compared, func(c comparedHole) bool { return bytes.Equal(c.source(text), own) })
		if first != p.compared[i].first {
			return false
		}
	}
	return true
}

func (p *pattern) size() int {
	const perString, perHole = 16, 64
	size := len(p.shape) + len(p.rules) + perHole*len(p.compared)
	for _, text := range p.fixed {
		size += perString + len(text)
	}
	return size
}

// ruleOf returns the rule for a literal whose value the planner does not need. typed says that its type matters.
func ruleOf(text *syntax.Scanned, index int32, typed bool) rule {
	switch literal := text.LiteralText(index); text.Literals[index].Kind {
	case syntax.IntegerLiteral:
		n, ok := decimal(literal)
		if ok && typed {
			return sameWidth + width(n)
		} else if ok {
			return anyValue
		}
	case syntax.DecimalLiteral:
		return anyValue
	case syntax.StringLiteral, syntax.EscapeStringLiteral, syntax.DollarStringLiteral:
		if utf8.Valid(literal) && !text.MayBeNow(index) {
			return anyValue
		}
	}
	return sameText
}

// width is equal for integers that have the same type, with a minus sign and without.
func width(n uint64) (w rule) {
	for _, most := range [...]uint64{math.MaxInt32, -math.MinInt32, math.MaxInt64, -math.MinInt64} {
		if n > most {
			w++
		}
	}
	return w
}

// lifter replaces literals by markers.
type lifter struct {
	text    *syntax.Scanned
	markers *markers
	pattern pattern

	cuts   map[int32]hole      // whose fillers the walk has yet to reach, by their locations
	places map[*ast.Node]place // of the clauses that the walk has yet to reach
	equal  map[string]int      // the first of pattern.compared, by its text
}

// place says what may matter of the literals in a clause.
type place struct{ value, equality, width bool }

func newLifter(text *syntax.Scanned, cuts []syntax.Cut, m *markers) *lifter {
	l := &lifter{
		text: text, markers: m, pattern: pattern{shape: string(text.Shape), rules: make([]rule, len(text.Literals))},
		cuts: map[int32]hole{}, places: map[*ast.Node]place{}, equal: map[string]int{},
	}
	for _, cut := range cuts {
		l.cuts[cut.Start] = holeOfCut(text, cut)
	}
	return l
}

// listFiller is the constant that stands for the elements of a list.
const listFiller = "0"

// cutsOf returns what the planner need not see of a text: the elements of each long list but the first, and long
// strings. Each cut is filled by one constant.
func cutsOf(text *syntax.Scanned) (cuts []syntax.Cut) {
	for _, list := range text.Lists() {
		if list.Constants < syntax.LongList {
			continue
		}
		second, last := list.Elements[1], list.Elements[list.Constants-1]
		cut := syntax.Cut{Start: second.Start, End: last.End, Filler: listFiller}
		if list.Rows {
			cut.Start, cut.End = cut.Start+1, cut.End-1 // the constant is in the parentheses of a row
		}
		if second.Literal < last.EndLiteral && utf8.Valid(text.Text[cut.Start:cut.End]) {
			cuts = append(cuts, cut)
		}
	}
	return text.WithStrings(cuts, func(literal int32) bool { return ruleOf(text, literal, false) != sameText })
}

// holeOfCut returns the hole for a cut, which has at least one literal.
func holeOfCut(text *syntax.Scanned, cut syntax.Cut) hole {
	from := func(offset int32) int32 {
		return int32(sort.Search(len(text.Literals), func(i int) bool { return text.Literals[i].Start >= offset }))
	}
	h := hole{kind: literalHole, first: from(cut.Start), last: from(cut.End) - 1}
	h.before, h.after = text.Literals[h.first].Start-cut.Start, cut.End-text.Literals[h.last].End
	return h
}

// lift rewrites the tree of the text without its cuts, and returns its pattern.
func (l *lifter) lift(tree *ast.Node) pattern {
	l.walk(tree, place{width: true})
	p := l.pattern
	if len(p.compared) > maxCompared {
		for _, c := range p.compared {
			clear(p.rules[c.hole.first : c.last+1])
		}
		p.compared = nil
	}
	for i, r := range p.rules {
		if r == sameText {
			p.fixed = append(p.fixed, string(l.text.LiteralText(int32(i))))
		}
	}
	return p
}

func (l *lifter) walk(root syntax.Message, in place) {
	enter := func(clause place, nodes ...*ast.Node) {
		for _, n := range nodes {
			l.places[n] = clause
		}
	}
	condition := place{equality: in.equality}
	syntax.Walk(root, func(m syntax.Message) bool {
		switch n := m.(type) {
		case *ast.Node:
			if clause, ok := l.places[n]; ok {
				delete(l.places, n)
				l.walk(n, clause)
				return false
			}
		case *ast.A_Const:
			l.replace(n, in)
		case *ast.TypeName:
			enter(place{value: true}, n.Typmods...)
		case *ast.JoinExpr:
			enter(condition, n.Quals)
		case *ast.UpdateStmt:
			enter(condition, n.WhereClause)
		case *ast.DeleteStmt:
			enter(condition, n.WhereClause)
		case *ast.SelectStmt:
			if !in.width { // a subquery of a condition may become a Part
				l.walk(n, place{equality: in.equality, width: true})
				return false
			}
			enter(condition, n.WhereClause, n.LimitCount, n.LimitOffset)
			enter(place{equality: true, width: true}, slices.Concat(n.TargetList, n.GroupClause,
				[]*ast.Node{n.HavingClause}, n.WindowClause, n.DistinctClause, n.SortClause)...)
			for _, key := range slices.Concat(sortKeys(n), distinctOn(n), groupKeys(n.GroupClause)) {
				if key.GetAConst() != nil {
					enter(place{value: true}, key)
				}
			}
		}
		return true
	})
}

// replace gives a constant the value of its marker, unless it must stay. It keeps its location.
func (l *lifter) replace(c *ast.A_Const, in place) {
	h, isFiller := l.cuts[c.Location]
	sign := ""
	if isFiller {
		delete(l.cuts, c.Location)
		if c.GetSval() == nil {
			c.Location = -1 // it is no one literal
		}
	} else {
		index, negative, ok := l.text.LiteralAt(c.Location)
		isNumber := c.GetIval() != nil || c.GetFval() != nil
		if !ok || in.value || !isNumber && c.GetSval() == nil ||
			isNumber != (l.text.Literals[index].Kind < syntax.StringLiteral) ||
			ruleOf(l.text, int32(index), false) == sameText {
			return
		}
		if h = (hole{kind: literalHole, first: int32(index), last: int32(index)}); negative {
			sign = "-"
		}
	}
	for i := h.first; i <= h.last; i++ {
		l.pattern.rules[i] = ruleOf(l.text, i, in.width)
	}
	if in.equality {
		h = l.firstEqual(h)
	}
	if c.GetSval() != nil {
		c.GetSval().Sval = l.markers.mark(h)
	} else {
		c.Val = &ast.A_Const_Fval{Fval: &ast.Float{Fval: sign + l.markers.mark(h)}}
	}
}

// firstEqual notes a hole that may be compared, and returns the first such hole that has its text.
func (l *lifter) firstEqual(h hole) hole {
	first, seen := l.equal[string(h.source(l.text))]
	if !seen {
		first = len(l.pattern.compared)
		l.equal[string(h.source(l.text))] = first
	}
	l.pattern.compared = append(l.pattern.compared, comparedHole{h, first})
	return l.pattern.compared[first].hole
}
