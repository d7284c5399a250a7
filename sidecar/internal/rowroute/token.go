package rowroute

import (
	"time"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// LocateToken is Locate for the token of a cached table, which all shards share. It appends one Target for each of
// their confirmations, and reports whether the copy may be served: each shard must allow it by a confirmation that has
// not expired, and all must name the same. Their views must have reached the epoch since, and must be past the flush of
// that epoch, before which a result of the new name could still miss a change.
func (r *Rule) LocateToken(
	x Index, shards []*shard.Confirmation, k *keyspace.Key, since, flush uint64, now time.Time, into []Target,
) ([]Target, bool) {
	first := len(into)
	for _, c := range shards {
		var p Place
		if !r.Locate(x, c, k, now, &p) || p.Standing != shard.Current || p.View.Epoch < max(since, flush) ||
			p.View.Epoch == flush && p.View.Phase == shard.Preparing {
			return into, false
		}
		into = append(into, p.Target)
		if one := &into[first]; one.Copy.Generation != p.Copy.Generation || one.Server().Name != p.Server().Name {
			return into, false
		}
	}
	return into, len(shards) > 0
}
