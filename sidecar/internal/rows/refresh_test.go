package rows

import (
	"context"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/rig"
)

// Refresh reloads the entry that the shard's view names, and does nothing while the shard withholds the row.
func TestRefreshReloadsOnlyAServableCopy(t *testing.T) {
	c := newRowCluster(t, 1)
	a := c.newSide(false)
	c.Fill(50)
	k := c.Key(7)
	rig.Await(t, "the row is cached", func() bool { return a.version(t, k) == 0 && c.isCached(k) })
	name := string(cache.AppendName(nil, c.Now.Generation(k.CacheVnode), c.Now.Flush(k.ShardVnode), k.Text))
	db, long := c.Client("c1"), time.Now().Add(-time.Hour)
	age := func() {
		t.Helper()
		b, err := db.Get(t.Context(), name).Bytes()
		if err == nil {
			err = db.Set(t.Context(), name, cache.AppendValue(nil, long, long.Add(time.Minute), cache.Body(b)), time.Minute).Err()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	isFresh := func() bool {
		b, err := db.Get(t.Context(), name).Bytes()
		if err != nil {
			t.Fatal(err)
		}
		e, err := cache.Decode(b)
		return err == nil && e.Kind == cache.KindValue && time.Since(e.WrittenAt) < time.Minute
	}
	age()
	for _, sh := range c.Shards { // bypass the sidecar
		c.execute(sh.DSN, "update users set version = 5 where id = 7")
	}
	a.Refresh(k)
	rig.Await(t, "the entry is a new one", isFresh)
	if v := a.version(t, k); v != 5 {
		t.Errorf("version %d", v)
	}
	age()
	shardName := c.Now.Shards[c.Now.ShardOf(k.ShardKey, k.ShardVnode)].Name
	if err := a.Fleet.Remember(context.Background(), shardName, &k); err != nil {
		t.Fatal(err)
	}
	rig.Await(t, "the row is withheld", func() bool {
		a.Fleet.Poke(shardName)
		withheld, _ := a.Fleet.Confirmation(shardName).Withheld()
		return withheld.Has(k.CacheVnode)
	})
	loads := c.Count("ringside_cache_loads_total")
	a.Refresh(k)
	if isFresh() || c.Count("ringside_cache_refreshes_total") != 1 {
		t.Error("a row whose copies are to be avoided was refreshed")
	}
	if c.Count("ringside_cache_loads_total") != loads {
		t.Error("it was loaded")
	}
}
