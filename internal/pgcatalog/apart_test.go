package pgcatalog

import (
	"math"
	"testing"
)

func TestApart(t *testing.T) {
	at := func(next, increment int64) Sequence {
		return Sequence{Start: 1, Increment: increment, Max: math.MaxInt64, Next: next}
	}
	for name, c := range map[string]struct {
		home   Sequence
		others []Sequence
		want   bool
	}{
		"untouched copies":          {at(1, 1), []Sequence{at(1, 1)}, false},
		"a copy far behind":         {at(1e6, 1), []Sequence{at(1, 1)}, false},
		"one large increment":       {at(501, 50), []Sequence{at(1, 50)}, false},
		"interleaved":               {at(1601, 16), []Sequence{at(1602, 16), at(3, 16)}, true},
		"a new shard":               {at(1601, 16), []Sequence{at(1602, 16), at(1, 16)}, false},
		"two copies alike":          {at(1601, 16), []Sequence{at(1602, 16), at(1618, 16)}, false},
		"ranges":                    {at(500, 1), []Sequence{at(1e9, 1), at(2e9, 1)}, true},
		"a range that ends":         {at(1e9-5, 1), []Sequence{at(1e9, 1)}, false},
		"a range below the home's":  {Sequence{Start: 1e9, Increment: 1, Max: 2e9, Next: 1e9}, []Sequence{at(7, 1)}, true},
		"a shard that lacks a copy": {at(1, 2), []Sequence{{}}, false},
	} {
		if got := Apart(c.home, c.others); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
