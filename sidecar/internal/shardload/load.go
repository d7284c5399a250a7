package shardload

import (
	"context"
	"maps"
	"slices"
	"time"

	"ringside/ring"
	"ringside/sidecar/topology"
)

// Load is the requests of all sidecars in one period. Shards are numbered as in the topology that it was summed by.
type Load struct {
	Seconds  float64
	Vnodes   []float64 // requests for the rows that move with each vnode
	Fixed    []float64 // by shard: requests that no vnode takes along, for shard keys with an override and home tables
	Home     float64   // those of Fixed that are for home tables
	Keys     []Key     // the busiest first
	Sidecars int       // how many have answered
	Silent   []string  // the others
}

// Asker puts a question to all live sidecars, and returns their answers by name, and the names of the silent ones.
type Asker func(ctx context.Context, q Question) (answers map[string]Answer, silent []string)

// surveyTimeout is how long Survey waits for a sidecar.
const surveyTimeout = 3 * time.Second

// Survey asks all sidecars, and sums their answers by topology t.
func (ask Asker) Survey(ctx context.Context, t *topology.Topology, q Question) Load {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	answers, silent := ask(ctx, q)
	return Sum(t, answers, silent)
}

// Sum adds up the sidecars' answers. The result does not depend on which sidecar has asked. Pure.
func Sum(t *topology.Topology, answers map[string]Answer, silent []string) Load {
	l := Load{Vnodes: make([]float64, ring.Vnodes), Fixed: make([]float64, len(t.Shards)), Silent: slices.Clone(silent)}
	keys := map[keyID]Key{}
	for name, a := range answers {
		if !unpack(a.Vnodes, ring.Vnodes, func(v int, n uint64) { l.Vnodes[v] += float64(n) }) {
			l.Silent = append(l.Silent, name)
			continue
		}
		l.Sidecars++
		l.Seconds = max(l.Seconds, a.Seconds) // a sidecar that is younger has served nothing before
		l.Home += float64(a.Home)
		for i, s := range t.Shards {
			l.Fixed[i] += float64(a.Pinned[s.Name])
		}
		for _, k := range a.Keys {
			id := keyID{k.ShardKey, k.Vnode}
			k.Requests, k.Row = k.Requests+keys[id].Requests, max(k.Row, keys[id].Row)
			keys[id] = k
		}
	}
	if home := t.ShardIndex(t.Home()); home >= 0 {
		l.Fixed[home] += l.Home
	}
	l.Keys = busiest(slices.Collect(maps.Values(keys)))
	slices.Sort(l.Silent)
	return l
}

// Rate returns so many requests as requests a second.
func (l Load) Rate(requests float64) float64 {
	if l.Seconds <= 0 {
		return 0
	}
	return requests / l.Seconds
}

// ByShard returns the requests that each shard would have had with this table of owners.
func (l Load) ByShard(owners []uint16) []float64 {
	shards := slices.Clone(l.Fixed)
	for v, owner := range owners {
		if owner != ring.None {
			shards[owner] += l.Vnodes[v]
		}
	}
	return shards
}

const (
	// distinctCount is the count from which a vnode is taken at its word: chance changes it by less than a fifth.
	distinctCount = 30
	// poolCount is how many requests the other vnodes are pooled to: chance changes that by a thirtieth.
	poolCount = 1000
)

// Expected returns l with the requests that each vnode can be expected to get in another such period.
//
// Where load is spread over many vnodes, each has a count of a few, which says more about chance than about the vnode.
// A plan that took those with the highest counts would move only a fraction of the load that it meant to. So vnodes
// with low counts share them evenly with their neighbours on the same shard, which keeps each shard's sum. Pure.
func (l Load) Expected(owners []uint16) Load {
	type pool struct {
		vnodes   []int
		requests float64
	}
	expected := slices.Clone(l.Vnodes)
	spread := func(p *pool) {
		for _, v := range p.vnodes {
			expected[v] = p.requests / float64(len(p.vnodes))
		}
		p.vnodes, p.requests = p.vnodes[:0], 0
	}
	pools := make([]pool, len(l.Fixed))
	for v, owner := range owners {
		if owner == ring.None || l.Vnodes[v] >= distinctCount {
			continue
		}
		p := &pools[owner]
		if p.vnodes, p.requests = append(p.vnodes, v), p.requests+l.Vnodes[v]; p.requests >= poolCount {
			spread(p)
		}
	}
	for i := range pools {
		spread(&pools[i])
	}
	l.Vnodes = expected
	return l
}
