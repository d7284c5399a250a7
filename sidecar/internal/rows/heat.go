package rows

import (
	"math/rand/v2"
	"time"

	"ringside/internal/heat"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

const (
	// shardSampledOneIn is of how many rows that are read from shards, or written, one is counted.
	shardSampledOneIn = 8
	hotShardKeys      = 256
)

// shardHeat knows which shard keys and vnodes give the shards work, by what this sidecar asks of them.
type Heat struct {
	topology *topology.Holder
	Keys     *heat.Keys
	Vnodes   *heat.Table // without shard keys that have overrides: they do not go with their vnode
}

// NewHeat returns an empty Heat whose counts halve every halfLife.
func NewHeat(t *topology.Holder, halfLife time.Duration) *Heat {
	return &Heat{topology: t, Keys: heat.NewKeys(hotShardKeys, halfLife), Vnodes: heat.NewTable(ring.Vnodes, halfLife)}
}

// used takes note of a row that a shard is asked for, or to write. Safe for concurrent use; nil counts nothing.
func (h *Heat) Record(k *keyspace.Key) {
	if h == nil || rand.Uint32()%shardSampledOneIn != 0 {
		return
	}
	now := time.Now()
	h.Keys.Add(k.ShardKey, shardSampledOneIn, now)
	if t := h.topology.Current(); t == nil || !t.Apart(k.ShardKey) {
		h.Vnodes.Add(int(k.ShardVnode), shardSampledOneIn, now)
	}
}

// load is what each vnode costs its shard, in requests a second, and what each shard has besides by overrides; nil when nothing is known. What holds rows but
// is not asked for counts a little, so that it is not all left to one shard.
func (h *Heat) Load(t *topology.Topology) (vnodes, fixed []float64) {
	now := time.Now()
	vnodes, fixed = h.Vnodes.Rates(now), h.OverrideLoad(t, now)
	var sum float64
	for _, rate := range vnodes {
		sum += rate
	}
	if sum == 0 {
		return nil, nil
	}
	for v := range vnodes {
		vnodes[v] += sum / ring.Vnodes / 10
	}
	return vnodes, fixed
}

// apart is what each shard has by overrides.
func (h *Heat) OverrideLoad(t *topology.Topology, now time.Time) []float64 {
	out := make([]float64, len(t.Shards))
	hasher := ring.NewHasher()
	for _, k := range h.Keys.Top(hotShardKeys, now) {
		key := []byte(k.Key)
		if i := t.ShardOf(key, hasher.Vnode(key)); t.Apart(key) && i != ring.None {
			out[i] += k.AtLeast
		}
	}
	return out
}
