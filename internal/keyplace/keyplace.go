package keyplace

import (
	"math"
	"slices"

	"ringside/internal/twempool"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// PoolOf returns the pool that places database 0 in t, or nil.
func PoolOf(t *topology.Topology) *twempool.Pool {
	if !t.Unadopted() {
		return nil
	}
	for _, d := range t.Content().Databases {
		if d.Pool != nil {
			return d.Pool
		}
	}
	return nil
}

// Origin is the member of a pool that twemproxy gives a key to. It is 1 more than the member's index.
type Origin uint16

// NoOrigin is the origin of every key in a topology without a pool.
const NoOrigin Origin = 0

// Map places keys by one topology. It is immutable. The zero value has no topology, and gives every key NoOrigin.
type Map struct {
	t       *topology.Topology
	pool    *twempool.Pool // nil: the ring places all keys
	members []member       // as in the pool
}

// member is a twempool.Member in the indexes of the topology.
type member struct {
	server   uint16
	handover int // -1: none
	moved    int // parts; the hand-over is of the next one
}

// Of returns the map of a topology.
func Of(t *topology.Topology) Map {
	m := Map{t: t, pool: PoolOf(t)}
	if m.pool == nil {
		return m
	}
	for _, one := range m.pool.Members {
		moves := func(h topology.Handover) bool { return h.From == one.Cache && h.Since == one.Since }
		m.members = append(m.members, member{
			server: uint16(t.CacheIndex(one.Cache)), handover: slices.IndexFunc(t.Handovers, moves), moved: one.Moved,
		})
	}
	return m
}

// Topology returns the topology by which m places keys.
func (m *Map) Topology() *topology.Topology { return m.t }

// Pool returns the topology's pool, or nil.
func (m *Map) Pool() *twempool.Pool { return m.pool }

// OriginOf returns the origin of a key.
func (m *Map) OriginOf(key []byte) Origin {
	if m.pool == nil {
		return NoOrigin
	}
	return Origin(m.pool.Placement().ServerOf(key) + 1)
}

// Holder returns the index in Caches of the member that has the keys of a vnode and an origin, and the index in
// Handovers of the hand-over that takes them away, or -1. server is ring.None if the ring places those keys.
func (m *Map) Holder(vnode uint16, origin Origin) (server uint16, handover int) {
	if origin == NoOrigin || int(origin) > len(m.members) {
		return ring.None, -1
	}
	switch holder, part := m.members[origin-1], twempool.PartOf(vnode); {
	case part < holder.moved:
		return ring.None, -1
	case part == holder.moved:
		return holder.server, holder.handover
	default:
		return holder.server, -1
	}
}

// Place returns the index in Caches of the server that has the keys of a vnode and an origin once any hand-over is
// done, or ring.None, and the index in Handovers of the hand-over that moves them, or -1.
func (m *Map) Place(vnode uint16, origin Origin) (owner uint16, handover int) {
	owner = m.t.PlainOf(vnode)
	holder, handover := m.Holder(vnode, origin)
	switch {
	case holder == ring.None:
		return owner, m.t.HandoverOf(vnode)
	case handover < 0 || holder == owner:
		return holder, -1
	}
	return owner, handover
}

// PlaceKey is Place for one key.
func (m *Map) PlaceKey(hasher *ring.Hasher, key []byte) (owner uint16, handover int) {
	return m.Place(hasher.Vnode(ring.CacheKey(key)), m.OriginOf(key))
}

// Vnodes returns, by the index in Caches, how many vnodes of plain keys each server has once any hand-over is done. The
// keys that a member of a pool holds count as the vnodes that would have as many.
func Vnodes(t *topology.Topology) []int {
	counts := ring.Counts(t.PlainTable(), len(t.Caches))
	pool := PoolOf(t)
	if pool == nil {
		return counts
	}
	held, onRing := make([]float64, len(counts)), 0.0
	for i, share := range pool.Placement().Shares() {
		leaving := share * float64(pool.Members[i].FirstHeld()) / twempool.Parts
		held[t.CacheIndex(pool.Members[i].Cache)] = share - leaving
		onRing += leaving
	}
	for i, vnodes := range counts {
		counts[i] = int(math.Round(held[i]*ring.Vnodes + onRing*float64(vnodes)))
	}
	return counts
}
