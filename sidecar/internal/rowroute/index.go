package rowroute

import (
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/vnodetable"
	"ringside/sidecar/topology"
)

// Index is the current topology, with optional lookup tables. Index{Topology: t} gives the same answers as Pack(t).
type Index struct {
	Topology *topology.Topology
	packed   *packed
}

// packed holds the answers for a shard that has finished the topology's change, which is nearly every lookup.
type packed struct {
	shards  vnodetable.Table[uint16] // without overrides
	copies  vnodetable.Table[topology.Copy]
	flushes vnodetable.Table[uint64]
}

// Pack returns the Index for event loops. Building it takes milliseconds, so the loops share one per topology.
func Pack(t *topology.Topology) Index {
	done := shard.View{Epoch: t.Epoch, Phase: shard.Done}
	return Index{t, &packed{
		shards:  vnodetable.Pack(func(v uint16) uint16 { return t.ShardTable()[v] }),
		copies:  vnodetable.Pack(func(v uint16) topology.Copy { return t.ReadCopy(done, v, 0) }),
		flushes: vnodetable.Pack(t.Flush),
	}}
}

// Shard returns the index in Topology.Shards of the shard that owns a row, or ring.None.
func (x Index) Shard(k *keyspace.Key) uint16 {
	if t := x.Topology; x.packed == nil || len(t.Overrides) > 0 && t.Apart(k.ShardKey) || t.OnHome(k.Keyspace) {
		return t.RowShard(k)
	}
	return x.packed.shards.At(k.ShardVnode)
}
