package vnodetable

import (
	"math/bits"
	"slices"

	"ringside/ring"
)

// Table maps each vnode to a value. It is immutable; make one with Pack.
type Table[T comparable] struct {
	values []T
	// words hold the indexes of the values; empty if there is only one value.
	words   []uint64
	logBits uint8 // an index has 1<<logBits bits
	logPer  uint8 // a word has 1<<logPer of them
	// of replaces the table when there are more than maxValues distinct values.
	of func(vnode uint16) T
}

// maxValues limits Pack to a few milliseconds, because an event loop may be the caller.
const maxValues = 64

// Pack builds the table of a function's results. The function must be pure: the table may call it again later.
func Pack[T comparable](of func(vnode uint16) T) Table[T] {
	t := Table[T]{values: []T{of(0)}}
	indexes := make([]uint8, ring.Vnodes)
	for v := range indexes {
		value := of(uint16(v))
		i := slices.Index(t.values, value)
		if i < 0 {
			if len(t.values) == maxValues {
				return Table[T]{of: of}
			}
			i = len(t.values)
			t.values = append(t.values, value)
		}
		indexes[v] = uint8(i)
	}
	if len(t.values) == 1 {
		return t
	}
	t.logBits = uint8(bits.Len(uint(bits.Len(uint(len(t.values)-1)) - 1)))
	t.logPer = 6 - t.logBits
	t.words = make([]uint64, ring.Vnodes>>t.logPer)
	for v, i := range indexes {
		t.words[v>>t.logPer] |= uint64(i) << t.shift(uint16(v))
	}
	return t
}

// At returns the value of a vnode.
func (t *Table[T]) At(vnode uint16) T {
	word := int(vnode >> (t.logPer & 7))
	if word >= len(t.words) {
		return t.only(vnode)
	}
	return t.values[t.words[word]>>t.shift(vnode)&(1<<(1<<(t.logBits&7))-1)]
}

// only is At for a table without words.
func (t *Table[T]) only(vnode uint16) T {
	if t.of != nil {
		return t.of(vnode)
	}
	return t.values[0]
}

// shift returns where in its word the index of a vnode begins.
func (t *Table[T]) shift(vnode uint16) uint64 {
	return uint64(vnode&(1<<(t.logPer&7)-1)) << (t.logBits & 7) & 63
}
