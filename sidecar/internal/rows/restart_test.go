package rows

import (
	"testing"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/shard/keyspace"
	"ringside/sidecar/internal/rowroute"
)

// Guards P3 across clean restarts: a load that ends while its shard withholds all rows may be of an incarnation that
// is undone later. It is not cached, although its lease is older.
func TestALoadOfAnUnknownIncarnationIsNotCached(t *testing.T) {
	c := newRowCluster(t, 1)
	a := c.newSide(false)
	c.Fill(50)
	k := c.Key(7)
	rig.Await(t, "the row is cached", func() bool { return a.version(t, k) == 0 && c.isCached(k) })
	name := string(cache.AppendName(nil, c.Now.Generation(k.CacheVnode), c.Now.Flush(k.ShardVnode), k.Text))
	db := c.Client("c1")
	rig.Must(t, db.Del(t.Context(), name).Err())

	holder := rig.Connect(t, c.Shards[c.Now.ShardOf(k.ShardKey, k.ShardVnode)].DSN)
	_, err := holder.Exec(t.Context(), "begin; lock table users")
	rig.Must(t, err)
	read := make(chan []rowroute.Row, 1)
	go func() { read <- a.read(t.Context(), []keyspace.Key{k}) }()
	kind := func() byte { return byte(cache.Kind([]byte(db.Get(t.Context(), name).Val()))) }
	rig.Await(t, "the reader has the lease", func() bool { return kind() == byte(cache.KindLease) })

	a.Fleet.WatchIncarnations(func() {}) // the test's shards have recorded none
	_, err = holder.Exec(t.Context(), "commit")
	rig.Must(t, err)
	rig.Must(t, (<-read)[0].Err)
	rig.Await(t, "the lease has ended", func() bool { return kind() != byte(cache.KindLease) })
	if c.isCached(k) {
		t.Error("the row is cached")
	}
}
