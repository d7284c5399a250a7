package sqlstats

import (
	"strings"
	"testing"
)

// shapesAfter counts one lookup for each character: + is a hit, - a cold miss, and a letter a miss by that table.
func shapesAfter(lookups string) Shapes {
	var table Table
	for _, c := range lookups {
		r := Record{Shape: table.Shape([]byte("select")), Lookup: Miss}
		switch c {
		case '+':
			r.Lookup = Hit
		case '-':
		default:
			r.InvalidatedBy = string(c)
		}
		table.Add(&r)
	}
	return table.Copy()
}

func TestATableIsNamedOnlyForARealShareOfRecentMisses(t *testing.T) {
	times := strings.Repeat
	for name, test := range map[string]struct {
		loops []string
		want  string
	}{
		"a cold cache":           {[]string{times("-", 100)}, ""},
		"one write":              {[]string{"-+++a+++"}, ""},
		"steady writes":          {[]string{times("a+++++++++", 500)}, "a"},
		"mostly cold":            {[]string{times("a---------", 500)}, ""},
		"writes have stopped":    {[]string{times("a", 5000) + times("+", 2000)}, ""},
		"another takes over":     {[]string{times("a", 5000) + times("b", 500)}, "b"},
		"one among many":         {[]string{times("bcdefgaaaa", 100)}, "a"},
		"many alike":             {[]string{times("abcdefgh", 100)}, ""},
		"loops add up":           {[]string{"aaa", "baaa"}, "a"},
		"another loop is colder": {[]string{"aaaaaa", times("-", 100)}, ""},
	} {
		var parts []Shapes
		for _, lookups := range test.loops {
			parts = append(parts, shapesAfter(lookups))
		}
		if got := MergeShapes(parts).Kept[0].InvalidatedBy(); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestAShapeKeepsTheColumnsOfItsLastLookupWithoutAllocating(t *testing.T) {
	var table Table
	shape := table.Shape([]byte("select"))
	allocations := testing.AllocsPerRun(2*halfLife, func() {
		table.Add(&Record{Shape: shape, Lookup: Miss, Narrowed: "a.x", InvalidatedBy: "a"})
		table.Add(&Record{Shape: shape, Lookup: Hit, Narrowed: "a.y"})
		table.Add(&Record{Shape: shape})
	})
	got := MergeShapes([]Shapes{shapesAfter("+"), table.Copy()}).Kept[0].Narrowed
	if got != "a.y" || allocations > 0 {
		t.Errorf("got %q with %v allocations, want a.y with none", got, allocations)
	}
}
