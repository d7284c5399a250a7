package syntax

import (
	"cmp"
	"slices"
	"sort"

	"github.com/sqlc-dev/oliphant/ast"
)

// Cut is a piece of a text that the parser is not given, since it takes many bytes of memory for each one that it is.
type Cut struct {
	Start, End int32
	Filler     string // stands in its place
}

// longString is the length from which a string is worth cutting.
const longString = 1 << 10

// WithStrings returns cuts, which are in the order of the text, and one more for each long string outside of them for
// which may is true. An empty string fills it.
func (s *Scanned) WithStrings(cuts []Cut, may func(literal int32) bool) []Cut {
	all := slices.Clip(cuts)
	for i, l := range s.Literals {
		if l.End-l.Start < longString || l.Kind < StringLiteral || l.Kind > DollarStringLiteral {
			continue
		}
		at := sort.Search(len(cuts), func(i int) bool { return cuts[i].End > l.Start })
		if (at == len(cuts) || cuts[at].Start > l.Start) && may(int32(i)) {
			all = append(all, Cut{l.Start, l.End, " $$$$"})
		}
	}
	slices.SortFunc(all, func(a, b Cut) int { return cmp.Compare(a.Start, b.Start) })
	return all
}

// Without returns a text with fillers in the place of cuts, which are in its order.
func Without(text []byte, cuts []Cut) string {
	if len(cuts) == 0 {
		return string(text)
	}
	var short []byte
	var at int32
	for _, c := range cuts {
		short, at = append(append(short, text[at:c.Start]...), c.Filler...), c.End
	}
	return string(append(short, text[at:]...))
}

// Relocate gives the constants in the tree of a text Without cuts their locations in the whole text. A constant of a
// filler gets the Start of its cut.
func Relocate(tree *ast.Node, cuts []Cut) {
	if len(cuts) == 0 {
		return
	}
	starts := make([]int32, len(cuts)) // of the fillers, in the short text
	var removed int32
	for i, c := range cuts {
		starts[i], removed = c.Start-removed, removed+c.End-c.Start-int32(len(c.Filler))
	}
	Walk(tree, func(m Message) bool {
		c, ok := m.(*ast.A_Const)
		if !ok {
			return true
		}
		if i := sort.Search(len(starts), func(i int) bool { return starts[i] > c.Location }) - 1; i >= 0 {
			if past := c.Location - starts[i] - int32(len(cuts[i].Filler)); past >= 0 {
				c.Location = cuts[i].End + past
			} else {
				c.Location = cuts[i].Start
			}
		}
		return false
	})
}
