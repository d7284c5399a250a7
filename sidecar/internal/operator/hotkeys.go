package operator

import (
	"time"

	"ringside/ring"
	"ringside/shard/keyspace"
	"ringside/sidecar/admin"
	"ringside/sidecar/proxy"
	"ringside/sidecar/topology"
)

// HotKeys returns this sidecar's n hottest keys, hash tags and shard keys, and the load of each vnode and shard.
func (r *Reporter) HotKeys(n int) admin.HotKeys {
	t, now := r.Topology.Current(), time.Now()
	out := admin.HotKeys{Sidecar: r.Config.Name, HalfLife: proxy.HotHalfLife.Seconds()}
	hasher := ring.NewHasher()
	judge := nearJudge{records: t.Near(), keyspaces: r.Config.Set(), loops: r.Proxy.Loops()}
	for _, h := range r.Proxy.HotKeys(n) {
		uses := proxy.UsesOf(h)
		verdict, command := judge.verdict(h, uses)
		out.Keys = append(out.Keys, admin.HotKey{
			Key: h.Key, Cache: serverOfHotKey(t, r.Config.Set(), h.Key), Rate: h.Rate, AtLeast: h.AtLeast,
			Reads: uses.Reads, Writes: uses.Writes, Near: verdict, NearCommand: command,
		})
	}
	for _, h := range r.HotTags.Top(n, now) {
		uses := proxy.UsesOf(h)
		out.Tags = append(out.Tags, admin.HotKey{
			Key: h.Key, Cache: serverOfHotKey(t, r.Config.Set(), h.Key), Rate: h.Rate, AtLeast: h.AtLeast,
			Reads: uses.Reads, Writes: uses.Writes,
		})
	}
	nameOf := func(i uint16) string {
		if i == ring.None {
			return ""
		}
		return t.Shards[i].Name
	}
	for _, h := range r.Heat.Keys.Top(n, now) {
		vnode := hasher.Vnode([]byte(h.Key))
		out.ShardKeys = append(out.ShardKeys, admin.HotShardKey{
			ShardKey: h.Key, Vnode: vnode, Shard: nameOf(t.ShardOf([]byte(h.Key), vnode)),
			Override: t.Apart([]byte(h.Key)), Rate: h.Rate, AtLeast: h.AtLeast,
		})
	}
	table := t.ShardTable()
	shards := make([]admin.HotShard, len(t.Shards))
	for i := range shards {
		shards[i].Name = t.Shards[i].Name
	}
	for v, rate := range r.Heat.Vnodes.Rates(now) {
		owner := table[v]
		if owner != ring.None {
			shards[owner].Vnodes++
			shards[owner].Rate += rate
		}
		if rate > 0 {
			out.Vnodes = append(out.Vnodes, admin.HotVnode{Vnode: uint16(v), Shard: nameOf(owner), Rate: rate})
		}
	}
	out.Shards = shards
	return out
}

// sampledBytes is how much of a key the proxy's sampler keeps.
const sampledBytes = 256

// serverOfHotKey returns the cache server of a sampled key, or "" if that is not known. The beginning of a long key
// places it only if it has the tag, or if the database is whole.
func serverOfHotKey(t *topology.Topology, keyspaces *keyspace.Set, key string) string {
	l, err := t.Locate(keyspaces, []byte(key))
	tagged := len(ring.CacheKey([]byte(key))) < len(key)
	if err != nil || len(key) >= sampledBytes && !l.Whole && !tagged {
		return ""
	}
	return l.Cache
}
