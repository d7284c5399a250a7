package rows

import (
	"math/rand/v2"
	"time"

	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/heat"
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
	if draw := h.count(k); draw%rowSampleRate == 0 && !k.Home {
		h.Meter.SampleRow(k, rowSampleRate, time.Now())
	}
}

// RecordShardKey counts a SQL statement that a shard runs for a shard key.
func (h *Heat) RecordShardKey(key []byte, vnode uint16) {
	h.count(&keyspace.Key{ShardKey: key, ShardVnode: vnode})
}

// RecordHome counts a SQL statement on home tables.
func (h *Heat) RecordHome() { h.Meter.Count(&keyspace.Key{Home: true}) }

// count counts a request and perhaps samples its shard key, by the random number that it returns.
func (h *Heat) count(k *keyspace.Key) (draw uint32) {
	h.Meter.Count(k)
	if draw = rand.Uint32(); k.Home || draw%heatSampleRate != 0 {
		return draw
	}
	now := time.Now()
	h.Keys.Add(k.ShardKey, heatSampleRate, now)
	if t := h.topology.Current(); t == nil || !t.Apart(k.ShardKey) {
		h.Vnodes.Add(int(k.ShardVnode), heatSampleRate, now)
	}
	return draw
}
