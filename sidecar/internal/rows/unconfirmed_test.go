package rows

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/internal/rig"
	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// Guards P3 for when_shard_unreachable: serve. A sidecar no longer hears from the shards, and the ring changes. Once
// the change is done, writers do not clean the former copies. The sidecar has the new topology, so it must not serve
// those copies, but it may serve all others.
func TestACopyThatMayHaveBeenLeftBehindIsNotServed(t *testing.T) {
	c := newRowCluster(t, 2)
	a, b := c.newSide(true), c.newSide(false)
	c.Fill(1000)
	moving, staying := c.rowOn("c1"), c.rowOn("c2")

	// This fleet is not run, so it does not poll the views: it learns them only from its loads.
	cfg := origin.Config{ViewTTL: c.ViewTTL, LoadTimeout: 10 * time.Second, QueueWait: 10 * time.Second}
	unpolled := origin.New(cfg, prometheus.NewRegistry(), nil)
	t.Cleanup(unpolled.Close)
	if err := unpolled.Apply(c.Shards); err != nil {
		t.Fatal(err)
	}
	b.Fleet, b.Rule.ServeUnconfirmed = unpolled, true
	keys := []keyspace.Key{moving, staying}
	rig.Await(t, "both rows are cached, and the shards' words have expired", func() bool {
		for i := range keys {
			b.version(t, keys[i])
			shardName := c.Now.Shards[c.Now.ShardOf(keys[i].ShardKey, keys[i].ShardVnode)].Name
			_, standing := unpolled.Confirmation(shardName).Trust(time.Now(), c.ViewTTL, keys[i].CacheVnode)
			if standing != shard.Expired {
				return false
			}
		}
		return c.isCached(moving)
	})

	c.Change(topology.WeighCache(c.Now, "c1", 0))
	rig.Await(t, "the change is carried out", func() bool {
		for _, sh := range c.Shards {
			if v, _ := a.Fleet.Confirmation(sh.Name).View(); v.Epoch != c.Now.Epoch || v.Phase != shard.Done {
				return false
			}
		}
		return true
	})
	if _, err := a.increment(t, moving); err != nil {
		t.Fatal(err)
	}
	if p, err := b.locate(&staying, ""); err != nil || p.ref.Server != "c2" {
		t.Errorf("a row whose copy stays where it is is looked for on %q, %v", p.ref.Server, err)
	}
	if got := b.version(t, moving); got != 1 {
		t.Errorf("version %d is served, 1 was acknowledged", got)
	}
	if c.Now.CacheOf(moving.CacheVnode) == ring.None {
		t.Error("the row has no place: nothing is shown")
	}
}
