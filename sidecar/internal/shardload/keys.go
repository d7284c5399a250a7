package shardload

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

const (
	// keysReported is how many of the busiest shard keys an Answer names.
	keysReported = 16
	// rowBytes is how much of a row's key a sample keeps.
	rowBytes = 254
)

// Key is a busy shard key. Long names are cut.
type Key struct {
	ShardKey string  `json:"shard_key"`
	Row      string  `json:"row,omitempty"` // the key of the row that gets most of its requests, if one does
	Vnode    uint16  `json:"vnode"`
	Override string  `json:"override,omitempty"` // the shard that an override gives it to
	Requests float64 `json:"requests"`           // without an Override, of its whole vnode, whose busiest key it is
}

type keyID struct {
	shardKey string
	vnode    uint16
}

// SampleRow notes the key of row k, which stands for so many requests.
func (m *Meter) SampleRow(k *keyspace.Key, requests float64, now time.Time) {
	var sample [2 + rowBytes]byte
	binary.BigEndian.PutUint16(sample[:], k.ShardVnode)
	m.rows.Add(sample[:2+copy(sample[2:], k.Text)], requests, now)
}

// busiestKeys names the keys behind the highest counts. The samples only give the names: they lag behind the counts.
func (m *Meter) busiestKeys(t *topology.Topology, sum []uint64, now time.Time) []Key {
	var keys []Key
	hasher, overrides, named := ring.NewHasher(), *m.overrides.Load(), map[int]bool{}
	rows := m.rows.Top(keysReported, now)
	for _, hot := range m.keys.Top(counters, now) {
		text := []byte(hot.Key)
		key := Key{ShardKey: shard.CutKey(hot.Key), Vnode: hasher.Vnode(text)}
		counter := int(key.Vnode)
		if own, ok := overrides[hot.Key]; ok && t.Apart(text) {
			counter, key.Override = own, t.Shards[t.ShardOf(text, key.Vnode)].Name
		}
		if key.Requests = float64(sum[counter]); key.Requests == 0 || named[counter] {
			continue
		}
		for _, row := range rows {
			if binary.BigEndian.Uint16([]byte(row.Key)) == key.Vnode && row.AtLeast > hot.Rate/2 {
				key.Row = shard.CutKey(row.Key[2:])
				break
			}
		}
		keys, named[counter] = append(keys, key), true
	}
	return busiest(keys)
}

func busiest(keys []Key) []Key {
	slices.SortFunc(keys, func(a, b Key) int {
		return cmp.Or(cmp.Compare(b.Requests, a.Requests), cmp.Compare(a.Vnode, b.Vnode))
	})
	return keys[:min(len(keys), keysReported)]
}
