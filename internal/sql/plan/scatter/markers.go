package scatter

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/sqlc-dev/oliphant/ast"
)

// markers stand for holes while a statement is a tree. A marker is a long number, as a constant or in a name. Equal
// holes have equal markers, so that comparing trees compares their holes.
type markers struct {
	// prefix begins each marker. It is random, so that no name or constant of a client has it. No Template keeps it.
	prefix  string
	holes   []hole // by the number that follows the prefix
	numbers map[hole]int
}

func newMarkers() markers {
	return markers{prefix: fmt.Sprintf("9%020d", rand.Uint64()), numbers: map[hole]int{}}
}

func (m *markers) mark(h hole) string {
	number, known := m.numbers[h]
	if !known {
		number, m.holes = len(m.holes), append(m.holes, h)
		m.numbers[h] = number
	}
	return m.prefix + strconv.Itoa(number)
}

// constant returns an expression that stands for a hole.
func (m *markers) constant(h hole) *ast.Node {
	value := &ast.A_Const_Fval{Fval: &ast.Float{Fval: m.mark(h)}}
	return &ast.Node{Node: &ast.Node_AConst{AConst: &ast.A_Const{Val: value, Location: -1}}}
}

// part returns the name of a table that stands for the rows of a Part.
func (m *markers) part(index int) string {
	return "r" + m.mark(hole{kind: partHole, first: int32(index)})
}

func (m *markers) isMarker(c *ast.A_Const) bool {
	return strings.Contains(c.GetFval().GetFval()+c.GetSval().GetSval(), m.prefix)
}

// holeOf returns the hole that a constant without a sign stands for.
func (m *markers) holeOf(c *ast.A_Const) (hole, bool) {
	digits, ok := strings.CutPrefix(c.GetFval().GetFval()+c.GetSval().GetSval(), m.prefix)
	if !ok {
		return hole{}, false
	}
	number, _ := strconv.Atoi(digits)
	return m.holes[number], true
}

// template cuts the markers out of a printed tree.
func (m *markers) template(text string) (t Template) {
	var kept strings.Builder
	for {
		before, after, found := strings.Cut(text, m.prefix)
		if !found {
			t.text = kept.String() + text
			return t
		}
		text = strings.TrimLeft(after, "0123456789")
		number, _ := strconv.Atoi(after[:len(after)-len(text)])
		h := m.holes[number]
		switch {
		case h.kind == partHole:
			before = strings.TrimSuffix(before, "r")
		case strings.HasSuffix(before, "'"):
			before, text = before[:len(before)-1], text[1:]
		}
		kept.WriteString(before)
		t.holes = append(t.holes, placedHole{h, kept.Len()})
	}
}
