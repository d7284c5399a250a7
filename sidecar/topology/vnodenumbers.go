package topology

import (
	"encoding/base64"
	"encoding/binary"
	"slices"

	"ringside/ring"
)

// vnodeNumbers is a PerVnode that is ready for look-ups. The zero value is 0 everywhere.
//
// A sidecar keeps several topologies, each with several of these, and most epochs change none. So it is immutable, and
// topologies share it.
type vnodeNumbers struct {
	stored PerVnode
	index  []uint16 // by vnode, into stored.Values; nil if there is at most one value
}

// decodeNumbers takes a PerVnode that has passed check. It decodes nothing if a known topology has the same numbers.
func decodeNumbers(p PerVnode, known []*Topology) vnodeNumbers {
	if p.Index == "" {
		return vnodeNumbers{stored: p}
	}
	for _, t := range known {
		for _, n := range t.allNumbers() {
			if n.stored.equal(p) {
				return n
			}
		}
	}
	raw, _ := base64.StdEncoding.DecodeString(p.Index) // check has decoded it
	index := make([]uint16, ring.Vnodes)
	for v := range index {
		index[v] = binary.LittleEndian.Uint16(raw[2*v:])
	}
	return vnodeNumbers{p, index}
}

// allNumbers returns what another topology may share. t may be nil.
func (t *Topology) allNumbers() []vnodeNumbers {
	if t == nil {
		return nil
	}
	all := []vnodeNumbers{t.appointed, t.flush, t.handing}
	if t.former != nil {
		all = append(all, t.former.appointed)
	}
	return all
}

func (n *vnodeNumbers) at(vnode uint16) uint64 {
	switch {
	case n.index != nil:
		return n.stored.Values[n.index[vnode]]
	case len(n.stored.Values) == 0:
		return 0
	}
	return n.stored.Values[0]
}

// anyIs reports whether some vnode has a number that meets a condition.
func (n *vnodeNumbers) anyIs(holds func(number uint64) bool) bool {
	if n.index == nil {
		return holds(n.at(0))
	}
	return slices.ContainsFunc(n.index, func(i uint16) bool { return holds(n.stored.Values[i]) })
}

// expand returns the numbers by vnode, for the caller to change.
func (n *vnodeNumbers) expand() []uint64 {
	numbers := make([]uint64, ring.Vnodes)
	for v := range numbers {
		numbers[v] = n.at(uint16(v))
	}
	return numbers
}

// shardTable returns the shards' indexes by vnode, and the shard map to keep with them. Both are those of a known
// topology if that has the same map.
func shardTable(shardMap PerVnode, known []*Topology) ([]uint16, PerVnode) {
	for _, t := range known {
		if t != nil && t.content.ShardMap.equal(shardMap) {
			return t.shardOf, t.content.ShardMap
		}
	}
	numbers := decodeNumbers(shardMap, nil)
	table := make([]uint16, ring.Vnodes)
	for v := range table {
		table[v] = uint16(numbers.at(uint16(v)))
	}
	return table, shardMap
}
