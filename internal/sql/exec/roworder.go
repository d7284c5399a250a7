package exec

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"

	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/wire"
)

// rowOrder compares rows by their sort keys, which are in binary.
type rowOrder []keyOrder

type keyOrder struct {
	scatter.SortKey
	compare func(a, b []byte) int
}

// newRowOrder returns nil if a key has a type whose order only a server knows.
func newRowOrder(columns []wire.Column, keys []scatter.SortKey) rowOrder {
	order := make(rowOrder, len(keys))
	for i, key := range keys {
		order[i].SortKey = key
		switch columns[i].OID {
		case 20, 21, 23, 1082, 1083, 1114, 1184: // int8, int2, int4, date, time, timestamp, timestamptz
			order[i].compare = compareSigned
		case 16, 17, 26, 2950: // bool, bytea, oid, uuid
			order[i].compare = bytes.Compare
		case 700, 701: // float4, float8
			order[i].compare = compareFloats
		default:
			return nil
		}
	}
	return order
}

func (order rowOrder) compare(a, b [][]byte) int {
	for i, key := range order {
		switch {
		case a[i] == nil && b[i] == nil:
		case a[i] == nil || b[i] == nil:
			if (a[i] == nil) == key.NullsFirst {
				return -1
			}
			return 1
		default:
			if c := key.compare(a[i], b[i]); c != 0 && key.Descending {
				return -c
			} else if c != 0 {
				return c
			}
		}
	}
	return 0
}

// compareSigned compares big-endian integers of one size.
func compareSigned(a, b []byte) int {
	if c := cmp.Compare(int8(a[0]), int8(b[0])); c != 0 {
		return c
	}
	return bytes.Compare(a[1:], b[1:])
}

// compareFloats puts NaN last, as a server does. cmp.Compare puts it first, so it is given the negated values.
func compareFloats(a, b []byte) int { return cmp.Compare(-floatOf(b), -floatOf(a)) }

func floatOf(value []byte) float64 {
	if len(value) == 4 {
		return float64(math.Float32frombits(binary.BigEndian.Uint32(value)))
	}
	return math.Float64frombits(binary.BigEndian.Uint64(value))
}
