package exec

import (
	"cmp"
	"encoding/binary"
	"math"
	"testing"

	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/wire"
)

func TestRowOrder(t *testing.T) {
	int4 := func(n int32) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }
	float8 := func(f float64) []byte { return binary.BigEndian.AppendUint64(nil, math.Float64bits(f)) }
	float4 := func(f float64) []byte { return binary.BigEndian.AppendUint32(nil, math.Float32bits(float32(f))) }
	for name, c := range map[string]struct {
		oid    uint32
		key    scatter.SortKey
		sorted [][]byte
	}{
		"int4":        {23, scatter.SortKey{}, [][]byte{int4(math.MinInt32), int4(-1), int4(0), int4(256), nil}},
		"descending":  {23, scatter.SortKey{Descending: true}, [][]byte{int4(1), int4(-1), nil}},
		"nulls first": {23, scatter.SortKey{NullsFirst: true}, [][]byte{nil, int4(-1), int4(1)}},
		"bytea":       {17, scatter.SortKey{}, [][]byte{{}, {0}, {0, 1}, {0xff}, nil}},
		"float4":      {700, scatter.SortKey{}, [][]byte{float4(-1), float4(2), float4(math.NaN())}},
		"float8": {701, scatter.SortKey{},
			[][]byte{float8(math.Inf(-1)), float8(-1), float8(0), float8(math.Inf(1)), float8(math.NaN()), nil}},
	} {
		order := newRowOrder([]wire.Column{{OID: c.oid}}, []scatter.SortKey{c.key})
		known := order != nil
		if !known {
			t.Fatalf("%s has no order", name)
		}
		for i, a := range c.sorted {
			for j, b := range c.sorted {
				if got := order.compare([][]byte{a}, [][]byte{b}); got != cmp.Compare(i, j) {
					t.Errorf("%s: value %d compares to value %d as %d", name, i, j, got)
				}
			}
		}
	}
	const text = 25
	if newRowOrder([]wire.Column{{OID: text}}, []scatter.SortKey{{}}) != nil {
		t.Error("the sidecar would order texts without their collation")
	}
}
