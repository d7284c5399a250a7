package rest

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"slices"

	"ringside/internal/sql/wire"
	"ringside/ring"
	"ringside/sidecar/topology"
)

var holdStatement = wire.Own(`select ringside.hold_rest($1)`)

// Fence is how a transaction asks a shard to confirm what a topology gives it.
type Fence struct {
	name     string          // with its schema
	describe *wire.Statement // is never run
}

func newFence(name string) *Fence {
	return &Fence{name: name, describe: wire.Own(`select '` + name + `'::pg_catalog.regclass from ringside.rest`)}
}

// nameOf returns what ringside.rest_name returns on a shard that owns what t gives it, after the schema.
func nameOf(t *topology.Topology, shard string) string {
	const digestBytes = 16
	const lengthBytes = 4 // of a bit string in binary format
	bitmap := make([]byte, lengthBytes+ring.Vnodes/8)
	binary.BigEndian.PutUint32(bitmap, ring.Vnodes)
	owned := t.Owned(shard)
	for _, vnode := range owned {
		bitmap[lengthBytes+vnode/8] |= 0x80 >> (vnode % 8)
	}
	var exceptions []string
	for _, o := range t.Overrides {
		_, ownsVnode := slices.BinarySearch(owned, ring.Vnode([]byte(o.ShardKey)))
		if ownsKey := o.Shard == shard; ownsKey != ownsVnode {
			exceptions = append(exceptions, o.ShardKey)
		}
	}
	slices.Sort(exceptions)
	digest := sha256.New()
	digest.Write(bitmap)
	for _, key := range exceptions {
		digest.Write([]byte(key + "\x00"))
	}
	return "ringside.rests_" + hex.EncodeToString(digest.Sum(nil)[:digestBytes])
}
