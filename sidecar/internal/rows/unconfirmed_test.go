package rows

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ringside/ring"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// Guards P3 of when_shard_unreachable: serve. A sidecar cannot ask the shards any more, and the ring changes: writers do not clean the former copies when
// that has been carried out. It has the new topology, so it must not serve them, though it may go on with all the others.
func TestACopyThatMayHaveBeenLeftBehindIsNotServed(t *testing.T) {
	c := newRowCluster(t, 2)
	a, b := c.newSide(true), c.newSide(false)
	c.Fill(1000)
	moving, staying := c.rowOn("c1"), c.rowOn("c2")

	// Nobody asks this one's shards for their views, and what it loads once is all that it hears of them.
	deaf := origin.New(origin.Config{ViewTTL: c.ViewTTL, LoadTimeout: 10 * time.Second, QueueWait: 10 * time.Second}, prometheus.NewRegistry(), nil)
	t.Cleanup(deaf.Close)
	if err := deaf.Apply(c.Shards); err != nil {
		t.Fatal(err)
	}
	b.Fleet, b.Rule.ServeUnconfirmed = deaf, true
	keys := []keyspace.Key{moving, staying}
	c.Await("both rows are cached, and the shards' words have expired", func() bool {
		for i := range keys {
			b.version(t, keys[i])
			shardName := c.Now.Shards[c.Now.ShardOf(keys[i].ShardKey, keys[i].ShardVnode)].Name
			if _, standing := deaf.Confirmation(shardName).Trust(time.Now(), c.ViewTTL, keys[i].CacheVnode); standing != shard.Expired {
				return false
			}
		}
		return c.isCached(moving)
	})

	c.Change(topology.WeighCache(c.Now, "c1", 0))
	c.Await("the change is carried out", func() bool {
		for _, sh := range c.Shards {
			if v, _ := a.Fleet.Confirmation(sh.Name).View(); v.Epoch != c.Now.Epoch || v.Phase != shard.Done {
				return false
			}
		}
		return true
	})
	if _, err := a.raise(t, moving); err != nil {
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
