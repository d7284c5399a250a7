package ids

import (
	"slices"
	"strconv"

	"ringside/ring"
	"ringside/sidecar/topology"
)

const (
	// maxWaste bounds the values that one id costs on average. While the shards with a weight own less than one vnode
	// in so many, no value is skipped: an int4 sequence would soon be used up.
	maxWaste = 16
	// maxRounds bounds the draws that are filtered for one request. A short sequence that cycles may have no value
	// for a shard with a weight.
	maxRounds = 64 * maxWaste
)

// weights says which shard keys lead to a shard that takes new rows, under one topology.
type weights struct {
	topology *topology.Topology
	skips    bool // some values are to be skipped
	hasher   *ring.Hasher
}

func newWeights(t *topology.Topology) *weights {
	w := &weights{topology: t, hasher: ring.NewHasher()}
	if !slices.ContainsFunc(t.Shards, func(s topology.Shard) bool { return s.Weight == 0 }) {
		return w
	}
	open := 0
	for i, vnodes := range ring.Counts(t.ShardTable(), len(t.Shards)) {
		if t.Shards[i].Weight > 0 {
			open += vnodes
		}
	}
	w.skips = open*maxWaste >= ring.Vnodes
	return w
}

// accepts is not safe for concurrent use.
func (w *weights) accepts(id int64) bool {
	if !w.skips {
		return true
	}
	key := strconv.AppendInt(make([]byte, 0, 20), id, 10)
	owner := w.topology.ShardOf(key, w.hasher.Vnode(key))
	return owner == ring.None || w.topology.Shards[owner].Weight > 0
}
