package rows

import (
	"testing"
	"time"

	"ringside/internal/nearcache"
	"ringside/internal/rig"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

// beginNear has the writers of the test's keyspace wait for a lease.
func (c *rowCluster) beginNear(lease time.Duration) {
	content := c.Now.Content()
	content.Epoch++
	setting := nearcache.Setting{Keys: nearcache.Keys{Keyspace: c.Key(1).Keyspace.Name}, Lease: lease}
	content.Near = []topology.Near{{Setting: setting, Writes: lease, Since: content.Epoch}}
	c.Change(topology.New(content))
}

func TestNearWait(t *testing.T) {
	with := func(epoch uint64, waits map[nearcache.Keys]time.Duration) *topology.Topology {
		first, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "h:1", Weight: 1}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		content := first.Content()
		content.Epoch = epoch
		for keys, wait := range waits {
			content.Near = append(content.Near, topology.Near{Setting: nearcache.Setting{Keys: keys}, Writes: wait})
		}
		next, err := topology.New(content)
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	on := map[nearcache.Keys]time.Duration{{Keyspace: "user"}: 5, {Keyspace: "alias"}: 7, {Prefix: "order"}: 9}
	for _, c := range []struct {
		what        string
		by, current *topology.Topology
		keyspaces   []string
		want        time.Duration
	}{
		{"near", with(1, on), with(1, on), []string{"user"}, 5},
		{"not near", with(1, on), with(1, on), []string{"order"}, 0},
		{"the longest of a row's keys", with(1, on), with(1, on), []string{"order", "alias", "user"}, 7},
		{"an unknown keyspace", with(1, on), with(1, on), []string{""}, 7},
		{"turned on since the commit", with(1, nil), with(2, on), []string{"user"}, 5},
		{"turned on, and only the shard has said so", with(2, on), with(1, nil), []string{"user"}, 5},
		{"turned off since the commit", with(1, on), with(2, nil), []string{"user"}, 0},
	} {
		var keys []keyspace.Key
		for _, name := range c.keyspaces {
			keys = append(keys, keyspace.Key{Keyspace: &keyspace.Keyspace{Name: name}})
		}
		if got := nearWait(c.by, c.current, keys); got != c.want {
			t.Errorf("%s: %d, want %d", c.what, got, c.want)
		}
	}
}

// Guards P3.
func TestAWriteWaitsForTheLeaseWithoutItsSessionOrLock(t *testing.T) {
	c := newRowCluster(t, 2)
	s := c.newSide(true)
	c.Fill(1)
	const lease = 300 * time.Millisecond
	c.beginNear(lease)
	c.Settle()
	rig.Await(t, "a second write of the row commits while the first waits", func() bool {
		before, done := s.version(t, c.Key(1)), make(chan time.Duration, 2)
		for range 2 {
			go func() {
				took, err := s.increment(t, c.Key(1))
				if err != nil {
					t.Error(err)
				}
				done <- took
			}()
		}
		rig.Await(t, "both have committed", func() bool { return s.version(t, c.Key(1)) == before+2 })
		overlap := len(done) == 0
		if took := min(<-done, <-done); took < lease {
			t.Fatalf("a write is acknowledged after %v", took)
		}
		return overlap
	})
	c.beginNear(time.Hour)
	c.Settle()
	s.cfg.NearNoWait = func() bool { return true }
	if _, err := s.increment(t, c.Key(1)); err != nil {
		t.Error(err)
	}
}

// Guards P3: see the interleaving in Outbox.batch.
func TestTheOutboxKeepsARowForTheLeaseAfterItsEntryIsDeleted(t *testing.T) {
	c := newRowCluster(t, 2)
	writer, other := c.newSide(true), c.newSide(true)
	c.enableOutbox(writer, 0)
	c.enableOutbox(other, 0)
	c.Fill(100)
	const lease = 300 * time.Millisecond
	c.beginNear(lease)
	c.Settle()
	k := c.rowOn("c1")
	c.partition(writer, "c1")
	if _, err := writer.increment(t, k); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	result := other.cfg.Outbox.batch(t.Context(), c.Now.Shards[c.Now.RowShard(&k)].Name)
	if took := time.Since(began); result.gone != 1 || took < lease {
		t.Errorf("%+v after %v", result, took)
	}
}
