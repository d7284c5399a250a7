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
	// heatSampleRate says that one in so many loads and writes is counted.
	heatSampleRate = 8
	// hotShardKeys is how many shard keys are tracked.
	hotShardKeys = 256
)

// Heat estimates the load that shard keys and vnodes put on the shards, from this sidecar's requests. Safe for
// concurrent use.
type Heat struct {
	topology *topology.Holder
	Keys     *heat.Keys
	Vnodes   *heat.Table // excludes shard keys with an override, which do not move with their vnode
}

// NewHeat returns an empty Heat whose counts halve every halfLife.
func NewHeat(t *topology.Holder, halfLife time.Duration) *Heat {
	return &Heat{topology: t, Keys: heat.NewKeys(hotShardKeys, halfLife), Vnodes: heat.NewTable(ring.Vnodes, halfLife)}
}

// Record counts a load or a write of row k. A nil Heat counts nothing, and neither does a row that cannot move.
func (h *Heat) Record(k *keyspace.Key) {
	if h == nil || k.Home || rand.Uint32()%heatSampleRate != 0 {
		return
	}
	now := time.Now()
	h.Keys.Add(k.ShardKey, heatSampleRate, now)
	if t := h.topology.Current(); t == nil || !t.Apart(k.ShardKey) {
		h.Vnodes.Add(int(k.ShardVnode), heatSampleRate, now)
	}
}

// Load returns, in requests per second, the load of each vnode and the load that each shard has from overrides. Both
// are nil if no load on a vnode was recorded. Every vnode gets a tenth of the mean on top, so that a plan does not
// leave all idle vnodes, which still hold rows, to one shard.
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

// OverrideLoad returns, by index in t.Shards, the requests per second for shard keys that have an override.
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
