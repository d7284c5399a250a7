package balancer

import (
	"slices"

	"ringside/ring"
	"ringside/sidecar/internal/shardload"
)

// plan returns the vnodes that each shard should get, or nil if no move relieves one of the shards that are due. A
// vnode for which held is true stays; held may be nil.
func plan(at layout, measured shardload.Load, due, held []bool) map[string][]uint16 {
	load := measured.Expected(at.owners)
	s := divide(at, load, held)
	owners := slices.Clone(at.owners)
	for v, to := range s.hot {
		owners[v] = uint16(to)
	}
	spread(at.shards, owners, load, s, held)
	if !relieves(s, load.ByShard(owners), due) {
		return nil
	}
	placed := map[string][]uint16{}
	for v, to := range owners {
		if to != at.owners[v] {
			placed[at.shards[to].Name] = append(placed[at.shards[to].Name], uint16(v))
		}
	}
	return placed
}

// spread changes owners so that the shards that are more than aim above their targets come down to them.
func spread(shards []ring.Node, owners []uint16, load shardload.Load, s shares, held []bool) {
	have := load.ByShard(owners)
	table, movable, fixed := slices.Clone(owners), make([]float64, ring.Vnodes), slices.Clone(load.Fixed)
	// The planner would empty a shard of weight 0. It sees those vnodes as idle ones of another shard, and leaves them.
	weighted := slices.IndexFunc(shards, func(n ring.Node) bool { return n.Weight > 0 })
	for i, n := range shards {
		if n.Weight == 0 {
			fixed[i] = 0
		}
	}
	for v, owner := range owners {
		_, hot := s.hot[v]
		switch {
		case owner == ring.None || shards[owner].Weight == 0:
			table[v] = uint16(weighted)
		case hot || held != nil && held[v] || s.excess(int(owner), have[owner]) <= aim:
			fixed[owner] += load.Vnodes[v]
		default:
			movable[v] = load.Vnodes[v]
		}
	}
	planned, err := ring.PlanShardsByLoad(table, shards, movable, fixed)
	if err != nil {
		return // no movable vnode has any load
	}
	for v, to := range planned {
		if to != table[v] {
			owners[v] = to
		}
	}
}

// relieves reports whether the loads then are a real gain: a shard that is due comes down by a margin, and no shard
// that takes load comes within that margin of where it was.
func relieves(s shares, then []float64, due []bool) bool {
	for i, have := range s.have {
		ceiling := s.excess(i, have) - max(leastGain, certain*s.noise(i))
		helped := due[i] && s.excess(i, then[i]) <= ceiling
		for j := range then {
			helped = helped && (then[j] <= s.have[j] || s.excess(j, then[j]) <= ceiling)
		}
		if helped {
			return true
		}
	}
	return false
}
