package balancer

import (
	"cmp"
	"math"
	"slices"

	"ringside/ring"
	"ringside/sidecar/internal/shardload"
)

// layout is where the vnodes are. The balancer neither takes from a shard of weight 0 nor gives to it, and leaves its
// load out of the shares.
type layout struct {
	shards []ring.Node // sorted by name
	owners []uint16
}

// shares compares the load of each shard with what it should and can be. All figures are requests, by shard.
type shares struct {
	have   []float64
	share  []float64 // by weight
	target []float64 // the share, or more for a shard that has more in one piece, which leaves less for the others
	// hot has each vnode that is more than its owner's share, and the shard that it is best kept on.
	hot map[int]int
}

const (
	// hotRequests is the least count of a hot vnode, so that chance does not make one on a very small shard.
	hotRequests = 30
	// hotGain is how much less of a burden a hot vnode must be elsewhere to go there. Among equal shards it stays.
	hotGain = 0.8
)

// divide works out the shares. A vnode for which held is true stays; held may be nil.
func divide(at layout, load shardload.Load, held []bool) shares {
	s := shares{have: load.ByShard(at.owners), hot: map[int]int{}}
	s.share = fill(at.shards, s.have, make([]float64, len(at.shards)))
	pieces := slices.Clone(load.Fixed)
	var hot []int
	for v, owner := range at.owners {
		if owner != ring.None && s.share[owner] > 0 && load.Vnodes[v] > max(s.share[owner], hotRequests) {
			hot, pieces[owner] = append(hot, v), pieces[owner]+load.Vnodes[v]
		}
	}
	slices.SortStableFunc(hot, func(a, b int) int { return cmp.Compare(load.Vnodes[a], load.Vnodes[b]) })
	for _, v := range hot {
		from, requests := int(at.owners[v]), load.Vnodes[v]
		best, least := from, hotGain*pieces[from]/s.share[from]
		for i, share := range s.share {
			if i != from && share > 0 && (held == nil || !held[v]) && (pieces[i]+requests)/share < least {
				best, least = i, (pieces[i]+requests)/share
			}
		}
		pieces[from] -= requests
		pieces[best] += requests
		s.hot[v] = best
	}
	s.target = fill(at.shards, s.have, pieces)
	return s
}

// fill divides the load of the shards that have a weight by their weights, but gives none less than its floor.
func fill(shards []ring.Node, have, floor []float64) []float64 {
	out, atFloor := make([]float64, len(shards)), make([]bool, len(shards))
	for again := true; again; {
		var rest, weight float64
		for i, s := range shards {
			switch {
			case s.Weight == 0:
			case atFloor[i]:
				rest += have[i] - floor[i]
			default:
				rest, weight = rest+have[i], weight+float64(s.Weight)
			}
		}
		again = false
		for i, s := range shards {
			if s.Weight == 0 || atFloor[i] {
				continue
			}
			if out[i] = rest * float64(s.Weight) / weight; out[i] < floor[i] {
				out[i], atFloor[i], again = floor[i], true, true
			}
		}
	}
	return out
}

// excess returns by which fraction shard i would be above its target with so many requests; below it, a negative one.
func (s shares) excess(i int, requests float64) float64 { return s.fraction(i, requests-s.target[i]) }

// noise returns the standard deviation that chance alone gives the excess of shard i.
func (s shares) noise(i int) float64 { return s.fraction(i, math.Sqrt(max(s.have[i], s.target[i]))) }

// fraction measures against the share at least: beside a very hot key the other targets are tiny, and so is a
// difference between them.
func (s shares) fraction(i int, requests float64) float64 {
	if s.share[i] == 0 {
		return 0
	}
	return requests / max(s.target[i], s.share[i])
}

// worst returns the highest excess of any shard, less so many standard deviations, or 0.
func (s shares) worst(deviations float64) (excess float64) {
	for i, have := range s.have {
		excess = max(excess, s.excess(i, have)-deviations*s.noise(i))
	}
	return excess
}

// overloaded reports for each shard whether its excess is beyond limit by so many standard deviations. If a shard is
// more than trigger below its target, the limit is aim: beside many others, an empty one raises each only a little.
func (s shares) overloaded(limit, deviations float64) []bool {
	for i, have := range s.have {
		if -s.excess(i, have)-deviations*s.noise(i) > trigger {
			limit = aim
		}
	}
	over := make([]bool, len(s.have))
	for i, have := range s.have {
		over[i] = s.excess(i, have)-deviations*s.noise(i) > limit
	}
	return over
}
