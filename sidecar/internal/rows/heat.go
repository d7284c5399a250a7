package rows

import (
	"math/rand/v2"
	"time"

	"ringside/internal/heat"
	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/shardload"
	"ringside/sidecar/topology"
)

const (
	// heatSampleRate says that one in so many loads and writes is sampled.
	heatSampleRate = 8
	// rowSampleRate is that for whole keys, of which only one that dominates a shard has to be found.
	rowSampleRate = 8 * heatSampleRate
	// hotShardKeys is how many shard keys are tracked.
	hotShardKeys = 256
)

// Heat measures the load that this sidecar's requests put on the shards. Safe for concurrent use.
type Heat struct {
	topology *topology.Holder
	// Meter has exact counts, for plans and the balancer.
	Meter *shardload.Meter
	// Keys and Vnodes have rates from samples, for people to look at.
	Keys   *heat.Keys
	Vnodes *heat.Table // excludes shard keys with an override, which do not move with their vnode
}

// NewHeat returns an empty Heat whose samples count half after every halfLife.
func NewHeat(t *topology.Holder, halfLife time.Duration) *Heat {
	h := &Heat{topology: t, Keys: heat.NewKeys(hotShardKeys, halfLife), Vnodes: heat.NewTable(ring.Vnodes, halfLife)}
	h.Meter = shardload.NewMeter(t, h.Keys, halfLife)
	return h
}

// Record counts a load or a write of row k. A nil Heat counts nothing. Rows of home tables are not sampled, since they
// have no shard key.
func (h *Heat) Record(k *keyspace.Key) {
	if h == nil {
		return
	}
	h.Meter.Count(k)
	draw := rand.Uint32()
	if k.Home || draw%heatSampleRate != 0 {
		return
	}
	now := time.Now()
	h.Keys.Add(k.ShardKey, heatSampleRate, now)
	if draw%rowSampleRate == 0 {
		h.Meter.SampleRow(k, rowSampleRate, now)
	}
	if t := h.topology.Current(); t == nil || !t.Apart(k.ShardKey) {
		h.Vnodes.Add(int(k.ShardVnode), heatSampleRate, now)
	}
}
