package payload

import "slices"

// HotKeys is what a sidecar knows, from samples, of what was used most lately: by its own clients, and by itself on the
// shards. Rates are per second.
type HotKeys struct {
	Sidecar  string  `json:"sidecar"`
	HalfLife float64 `json:"half_life_seconds"` // a use that long ago counts half
	// Keys are those that clients name, ShardKeys and Vnodes those whose rows are read from shards or written, which
	// leaves out what the cache answers.
	Keys      []HotKey      `json:"keys"`
	ShardKeys []HotShardKey `json:"shard_keys"`
	Vnodes    []HotVnode    `json:"vnodes"` // without shard keys that have overrides
	Shards    []HotShard    `json:"shards"` // likewise
	// Tags sums the keys that share a hash tag, and so a cache server. Key is the tag with its braces.
	Tags []HotKey `json:"tags"`
}

// HotKey is a key of database 0 as clients name it; its first 256 bytes.
type HotKey struct {
	Key     string  `json:"key"`
	Cache   string  `json:"cache"` // empty: not known
	Rate    float64 `json:"rate"`
	AtLeast float64 `json:"at_least"` // less by what may belong to keys that are not remembered
	Reads   float64 `json:"reads"`    // among AtLeast
	Writes  float64 `json:"writes"`   // likewise

	Near        NearVerdict `json:"near,omitempty"`         // empty: it is not near, and would not gain
	NearCommand string      `json:"near_command,omitempty"` // for a shell, if the key would gain
}

// NearVerdict is what the near cache means for a hot key.
type NearVerdict string

// AnyNear reports whether some key is near or would gain.
func (h HotKeys) AnyNear() bool {
	return slices.ContainsFunc(h.Keys, func(k HotKey) bool { return k.Near != "" })
}

// HotShardKey is a shard key.
type HotShardKey struct {
	ShardKey string  `json:"shard_key"`
	Vnode    uint16  `json:"vnode"`
	Shard    string  `json:"shard"`
	Override bool    `json:"override"`
	Rate     float64 `json:"rate"`
	AtLeast  float64 `json:"at_least"`
}

// HotVnode is a vnode of the shard map.
type HotVnode struct {
	Vnode uint16  `json:"vnode"`
	Shard string  `json:"shard"`
	Rate  float64 `json:"rate"`
}

// HotShard is what goes to one shard.
type HotShard struct {
	Name   string  `json:"name"`
	Vnodes int     `json:"vnodes"`
	Rate   float64 `json:"rate"`
}
